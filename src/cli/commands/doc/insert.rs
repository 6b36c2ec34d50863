//! `meshstore doc insert`: inserts documents from arguments, files and standard input.
//!
//! With `--lines` the input may not fit in memory, so it is streamed: each batch is read, sent, reported and dropped
//! before the next is read. An error in the input is therefore found only after earlier batches were inserted, and the
//! error message says how many documents that was. CSV and TSV input is sent in the same way, but all its cells are
//! validated first.

use std::io::{self, Write};

use clap::Args;
use indicatif::ProgressBar;
use meshstore_api::{Error, limits};
use meshstore_client::{Documents, batches::parts};
use meshstore_notation::{Document, csv, ids, syntax::is_json};

use super::{bulk::counter, insert_report::Report};
use crate::{
    failure::Failure,
    input::{
        documents::{DocumentInput, Source},
        table_options::TableOptions,
    },
    output::{Output, progress},
    session::Session,
};

/// How many bytes of documents are read before they are sent.
const BATCH_BYTES: usize = limits::PAGE_BYTES;

#[derive(Args, Debug)]
#[group(skip)]
pub(super) struct Insert {
    /// Objects, or @FILE with JSON, CSV or TSV. Each may have its ID as `_id`; otherwise one is generated
    #[arg(required = true, value_name = "DOCUMENT")]
    documents: Vec<String>,
    /// Insert any number of documents, in batches; for files with one document per line
    #[arg(long)]
    lines: bool,
    /// Insert as many as possible, and report why the others were refused; exits with 5 if there are any
    #[arg(long)]
    each: bool,
    /// Print the documents as they are read, one per line, and insert nothing
    #[arg(long, conflicts_with = "each")]
    dry_run: bool,
    #[command(flatten)]
    table: TableOptions,
}

impl Insert {
    pub(super) async fn run(self, session: &Session, service: &str, collection: &str) -> Result<(), Failure> {
        let documents = session.writer()?.broker(service).collection(collection);
        let options = csv::ReadOptions::from(self.table.clone());
        let inputs = self.documents.iter().map(|argument| DocumentInput::open(argument, &options));
        let inputs = inputs.collect::<Result<Vec<_>, _>>()?;
        let has_table = inputs.iter().any(|input| input.is_table);
        if !self.lines && !has_table {
            return self.insert_together(session, &documents, inputs).await;
        }
        let schema = match has_table {
            // A schema cannot be read within a transaction.
            true => session.plain_client()?.broker(service).collection(collection).show().await?.schema,
            false => String::new(),
        };
        let declared = csv::declared_types(&schema);
        let json_bytes = inputs.iter().map(|input| input.bytes.filter(|_| !input.is_table)).sum();
        let sources = inputs.into_iter().map(|input| input.into_source(&declared, &options, &session.out));
        let input = Input { arguments: &self.documents, sources: sources.collect::<Result<_, _>>()?, file: 0 };
        if self.dry_run {
            return print_all(session, input);
        }
        let bar = progress_bar(json_bytes);
        let mut report = Report::new(io::stdout(), session.out.json);
        let inserted = insert_all(&documents, self.each, input, &mut report, &bar, IdNote::new(&session.out)).await;
        bar.finish_and_clear();
        match inserted {
            Ok(()) => report.end(),
            Err(failure) => Err(report.abort(failure)),
        }
    }

    async fn insert_together(
        &self,
        session: &Session,
        documents: &Documents,
        inputs: Vec<DocumentInput<'_>>,
    ) -> Result<(), Failure> {
        let texts = inputs.into_iter().map(|input| input.read_all(self.each)).collect::<Result<Vec<_>, _>>()?.concat();
        if texts.iter().all(|text| text.trim().is_empty()) {
            return Err(nothing_to_insert());
        }
        if texts.len() > limits::CHANGES {
            let rule = format!("at most {} documents can be inserted together: pass --lines for more", limits::CHANGES);
            return Err(Failure::usage(rule));
        }
        IdNote::new(&session.out).print_once(&texts);
        if self.dry_run {
            if let Some(index) = texts.iter().position(|text| !is_object(text)) {
                return Err(Failure::usage(format!("document {} is not a JSON object", index + 1)));
            }
            let mut printer = session.out.documents();
            texts.iter().try_for_each(|text| printer.print(text))?;
            return Ok(printer.finish()?);
        }
        let mut report = Report::new(io::stdout(), session.out.json);
        report.add(&documents.insert_texts(texts, self.each).await?);
        report.end()
    }
}

/// Prints, at most once, the note that numeric IDs are converted to strings.
struct IdNote<'a> {
    out: &'a Output,
    is_printed: bool,
}

impl<'a> IdNote<'a> {
    fn new(out: &'a Output) -> Self {
        Self { out, is_printed: false }
    }

    fn print_once(&mut self, documents: &[String]) {
        if !self.is_printed
            && let Some(note) = documents.iter().find_map(|document| ids::note_numeric(document))
        {
            self.out.assumption(&note);
            self.is_printed = true;
        }
    }
}

fn progress_bar(total_bytes: Option<u64>) -> ProgressBar {
    let Some(bytes) = total_bytes else { return counter() };
    let style = progress::style("{prefix:>14} [{bar:30}] {bytes}/{total_bytes} {eta} {msg}");
    ProgressBar::new(bytes).with_prefix("documents").with_style(style)
}

fn print_all(session: &Session, mut input: Input<'_>) -> Result<(), Failure> {
    let mut printer = session.out.documents();
    let mut id_note = IdNote::new(&session.out);
    let mut batch = input.first()?;
    while !batch.texts.is_empty() {
        id_note.print_once(&batch.texts);
        for (text, location) in batch.texts.iter().zip(batch.locations) {
            if !is_object(text) {
                return Err(Failure::usage(format!("{}: is not a JSON object", location.describe(input.arguments))));
            }
            printer.print(text)?;
        }
        batch = input.next()?;
    }
    Ok(printer.finish()?)
}

fn is_object(text: &str) -> bool {
    text.starts_with('{') && is_json(text)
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
    sources: Vec<Source>,
    /// The index in `sources` of the source being read.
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
    /// The first batch. Errors: also `Usage` if there is no document.
    fn first(&mut self) -> Result<Batch, Failure> {
        Some(self.next()?).filter(|batch| !batch.texts.is_empty()).ok_or_else(nothing_to_insert)
    }

    /// The next batch, which is empty after the last document. Errors: `Usage`, with the line number, for malformed
    /// input; the documents already read into that batch are discarded.
    fn next(&mut self) -> Result<Batch, Failure> {
        let mut batch = Batch::default();
        while let Some(source) = self.sources.get_mut(self.file) {
            let file = self.file;
            let in_file = |failure: Failure| match self.arguments.get(file).and_then(|path| path.strip_prefix('@')) {
                Some(path) => failure.in_file(path),
                None => failure,
            };
            while let Some(Document { line, json }) = source.next_document().map_err(in_file)? {
                batch.bytes += json.len() + 1;
                batch.texts.push(json);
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
    mut id_note: IdNote<'_>,
) -> Result<(), Failure> {
    let by_bytes = bar.length().is_some();
    let mut batch = input.first()?;
    while !batch.texts.is_empty() {
        bar.suspend(|| id_note.print_once(&batch.texts));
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

/// Inserts one part of a batch, and adds the results to the report. Errors: if the insert fails; for rejected
/// documents, the error names the location of the first one.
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
    // The progress bar may share the terminal with the report.
    bar.suspend(|| report.add(&results));
    let Err(error) = inserted else { return Ok(()) };
    let is_refusal = matches!(error, Error::InvalidArgument { .. } | Error::AlreadyExists { .. } | Error::Refused(_));
    let rest = part.get(results.len()..).unwrap_or_default();
    if is_refusal
        && let Some((index, reason)) = documents.first_refused(rest).await
        && let Some(location) = locations.get(results.len() + index)
    {
        let message = format!("{}: {reason}", location.describe(arguments));
        return Err(Failure::WithMessage { message, error });
    }
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// A reader that generates lines of documents on demand. The last line is not valid JSON.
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

    fn source(from: impl Read + 'static) -> Source {
        Source::json(Box::new(from))
    }

    #[test]
    fn input_is_read_one_batch_at_a_time_and_a_bad_line_fails_when_reached() {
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
    fn documents_carry_their_input_locations() {
        let arguments = ["@a".to_owned(), "-".to_owned()];
        let sources = vec![source("{}\n\n{}".as_bytes()), source("[{},\n{}]".as_bytes())];
        let mut input = Input { arguments: &arguments, sources, file: 0 };
        let batch = input.next().unwrap();
        let locations: Vec<String> = batch.locations.iter().map(|location| location.describe(&arguments)).collect();
        assert_eq!(locations, ["a: line 1", "a: line 3", "line 1", "line 2"]);
        assert!(input.next().unwrap().texts.is_empty() && input.next().unwrap().texts.is_empty());
    }
}
