//! `meshstore doc insert`: documents from arguments, files and standard input.
//!
//! With `--lines` there may be more documents than fit into memory. So a batch of them is read, sent, reported and forgotten
//! before the next one is read. A mistake in the input is therefore found only after earlier batches were inserted, and the error
//! says how many.

use std::io::{self, Write};

use indicatif::ProgressBar;
use meshstore_api::{
    Error, limits,
    model::text_file::{Unreadable, Values},
};
use meshstore_client::{Documents, batches::parts};

use super::{bulk::counter, insert_report::Report};
use crate::{failure::Failure, input, output::progress, session::Session};

/// How many bytes of documents are read before they are sent.
const BATCH_BYTES: usize = limits::PAGE_BYTES;

/// Inserts the documents of the arguments: all or none of them; with `lines` any number, in parts, each of which is inserted
/// completely or not at all; with `each` as many as possible.
pub(super) async fn insert(
    session: &Session,
    documents: &Documents,
    arguments: Vec<String>,
    lines: bool,
    each: bool,
) -> Result<(), Failure> {
    let mut report = Report::new(io::stdout(), session.out.json);
    if !lines {
        let texts = arguments.iter().map(|argument| texts(argument)).collect::<Result<Vec<_>, _>>()?.concat();
        if texts.iter().all(|text| text.trim().is_empty()) {
            return Err(nothing_to_insert());
        }
        report.add(&documents.insert_texts(texts, each).await?);
        return report.end();
    }
    let sources = arguments.iter().map(|argument| input::open_documents(argument, limits::VALUE_BYTES));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let bar = match sources.iter().map(|(_, bytes)| *bytes).sum::<Option<u64>>() {
        Some(bytes) => {
            let bar = ProgressBar::new(bytes).with_prefix("documents");
            bar.set_style(progress::style("{prefix:>14} [{bar:30}] {bytes}/{total_bytes} {eta} {msg}"));
            bar
        }
        None => counter(),
    };
    let input =
        Input { arguments: &arguments, sources: sources.into_iter().map(|(values, _)| values).collect(), file: 0 };
    let inserted = insert_all(documents, each, input, &mut report, &bar).await;
    bar.finish_and_clear();
    match inserted {
        Ok(()) => report.end(),
        Err(failure) => Err(report.abort(failure)),
    }
}

/// The documents of an argument: one, several in sequence, or an array of them.
fn texts(argument: &str) -> Result<Vec<String>, Failure> {
    let text = input::object(argument)?;
    input::check_documents(argument, &text)?;
    let mut values = Values::new(text.as_bytes(), limits::VALUE_BYTES);
    let mut texts = Vec::new();
    while let Some((_, text)) = values.next_value()? {
        texts.push(text.to_owned());
    }
    if texts.len() > limits::CHANGES {
        let rule = format!("at most {} documents can be inserted together: pass --lines for more", limits::CHANGES);
        return Err(Failure::usage(rule));
    }
    // An argument without any document is sent as it is, so that the error says what is wrong with it.
    Ok(if texts.is_empty() { vec![text] } else { texts })
}

fn nothing_to_insert() -> Failure {
    Failure::usage("the input is empty: there are no documents to insert")
}

/// Where a document was read: the file and the line.
#[derive(Clone, Copy)]
struct Location {
    file: usize,
    line: u64,
}

impl Location {
    /// The location as messages show it.
    fn describe(self, arguments: &[String]) -> String {
        let line = format!("line {}", self.line);
        match arguments.get(self.file).and_then(|argument| argument.strip_prefix('@')) {
            Some(file) => format!("{file}: {line}"),
            None => line,
        }
    }
}

/// The documents of all arguments, which are read batch by batch.
struct Input<'a> {
    arguments: &'a [String],
    sources: Vec<input::Source>,
    /// The source that is being read.
    file: usize,
}

/// Documents that were read together, each with its location.
#[derive(Default)]
struct Batch {
    texts: Vec<String>,
    locations: Vec<Location>,
    bytes: usize,
}

impl Input<'_> {
    /// The next batch, which is empty after the last document. Errors: `Usage`, with the line; the documents before it in the
    /// same batch are dropped.
    fn next(&mut self) -> Result<Batch, Failure> {
        let mut batch = Batch::default();
        while let Some(source) = self.sources.get_mut(self.file) {
            let file = self.file;
            let in_file = |error: Unreadable| match self.arguments.get(file).and_then(|path| path.strip_prefix('@')) {
                Some(path) => Failure::from(error).in_file(path),
                None => error.into(),
            };
            while let Some((line, text)) = source.next_value().map_err(in_file)? {
                batch.bytes += text.len() + 1;
                batch.texts.push(text.to_owned());
                batch.locations.push(Location { file, line });
                if batch.bytes >= BATCH_BYTES {
                    return Ok(batch);
                }
            }
            self.file += 1;
        }
        Ok(batch)
    }
}

async fn insert_all<W: Write>(
    documents: &Documents,
    each: bool,
    mut input: Input<'_>,
    report: &mut Report<W>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let by_bytes = bar.length().is_some();
    let mut batch = input.next()?;
    if batch.texts.is_empty() {
        return Err(nothing_to_insert());
    }
    while !batch.texts.is_empty() {
        let mut locations = batch.locations.as_slice();
        for part in parts(&batch.texts) {
            let (part_locations, rest) = locations.split_at(part.len().min(locations.len()));
            insert_part(documents, each, part, part_locations, input.arguments, report, bar).await?;
            locations = rest;
        }
        bar.inc(if by_bytes { batch.bytes } else { batch.texts.len() } as u64);
        batch = input.next()?;
    }
    Ok(())
}

/// Inserts one part, and reports it. Errors: those of the insertion; if documents were refused, with the location of the first one.
async fn insert_part<W: Write>(
    documents: &Documents,
    each: bool,
    part: &[String],
    locations: &[Location],
    arguments: &[String],
    report: &mut Report<W>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let mut results = Vec::new();
    let inserted = documents.insert_part(part, each, &mut results).await;
    for (result, location) in results.iter_mut().zip(locations).filter(|(result, _)| !result.error.is_empty()) {
        result.error = format!("{}: {}", location.describe(arguments), result.error);
    }
    // The bar may be on the same terminal.
    bar.suspend(|| report.add(&results));
    let Err(error) = inserted else { return Ok(()) };
    let is_refusal = matches!(error, Error::InvalidArgument { .. } | Error::AlreadyExists { .. } | Error::Refused(_));
    let rest = part.get(results.len()..).unwrap_or_default();
    if is_refusal
        && let Some((index, why)) = documents.first_refused(rest).await
        && let Some(location) = locations.get(results.len() + index)
    {
        let message = format!("{}: {why}", location.describe(arguments));
        return Err(Failure::WithMessage { message, error });
    }
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Read};

    use meshstore_api::model::text_file::Utf8;

    use super::*;

    /// Documents on a number of lines, which are made while they are read; the last line is not JSON's.
    struct Lines {
        left: usize,
        ready: Vec<u8>,
    }

    const LINE: &str = "{\"item\": \"tea\", \"note\": \"about as long as a small document\"}\n";

    impl Read for Lines {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            if self.ready.is_empty() && self.left > 0 {
                self.left -= 1;
                self.ready = if self.left == 0 { b",\n".to_vec() } else { LINE.into() };
            }
            let read = self.ready.as_slice().read(into)?;
            self.ready.drain(..read);
            Ok(read)
        }
    }

    fn source(from: impl Read + 'static) -> input::Source {
        let from: Box<dyn Read> = Box::new(from);
        Values::new(BufReader::new(Utf8::new(from)), limits::VALUE_BYTES)
    }

    #[test]
    fn one_batch_is_held_and_a_broken_line_is_found_when_it_is_reached() {
        let arguments = ["@first".to_owned(), "@many".to_owned()];
        let sources = vec![source(LINE.as_bytes()), source(Lines { left: 200_000, ready: Vec::new() })];
        let mut input = Input { arguments: &arguments, sources, file: 0 };
        let mut read = 0;
        let mut batches = 0;
        let failure = loop {
            match input.next() {
                Ok(batch) => {
                    assert!((BATCH_BYTES..BATCH_BYTES + LINE.len()).contains(&batch.bytes), "{} bytes", batch.bytes);
                    assert_eq!(batch.texts.len(), batch.locations.len());
                    read += batch.texts.len();
                    batches += 1;
                }
                Err(failure) => break failure.to_string(),
            }
        };
        let dropped = 199_999 - read;
        assert!(batches > 10 && dropped * LINE.len() < BATCH_BYTES, "only the batch with the broken line is dropped");
        assert!(failure.starts_with("many: line 200000: a comma may only"), "{failure}");
    }

    #[test]
    fn documents_have_the_places_at_which_they_were_read() {
        let arguments = ["@a".to_owned(), "-".to_owned()];
        let sources = vec![source("{}\n\n{}".as_bytes()), source("[{},\n{}]".as_bytes())];
        let mut input = Input { arguments: &arguments, sources, file: 0 };
        let batch = input.next().unwrap();
        let locations: Vec<String> = batch.locations.iter().map(|location| location.describe(&arguments)).collect();
        assert_eq!(locations, ["a: line 1", "a: line 3", "line 1", "line 2"]);
        assert!(input.next().unwrap().texts.is_empty() && input.next().unwrap().texts.is_empty());
    }
}
