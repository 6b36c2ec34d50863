//! `meshstore doc insert`: inserts documents from arguments, files and standard input.
//!
//! With `--lines` the input may not fit in memory, so it is streamed: each batch is read, sent, reported and dropped
//! before the next is read. An error in the input is therefore found only after earlier batches were inserted, and the
//! error message says where to resume. CSV and TSV input is sent in the same way, but all its cells are
//! validated first.

use std::io::Write;

use clap::Args;
use indicatif::ProgressBar;
use meshstore_api::{Error, limits};
use meshstore_client::{
    Documents,
    batches::{BulkInsert, Checkpoint, parts},
};
use meshstore_notation::{
    Document, csv, ids,
    syntax::{is_json, members},
};

use super::{bulk::counter, insert_report::Report};
use crate::{
    failure::Failure,
    input::{
        documents::{DocumentInput, Source},
        table_options::TableOptions,
        table_types::TableTypes,
    },
    output::{Output, progress, terminal},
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
    /// Continue an insert that has failed, at the position that its error names; the input must be the same
    #[arg(long, value_name = "POSITION")]
    resume: Option<Checkpoint>,
    /// Import documents with IDs although the collection has owners or a time to live: you count as their inserter, and the
    /// time starts over
    #[arg(long)]
    as_new: bool,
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
        // A schema cannot be read within a transaction, and a sample of the documents should not make it conflict.
        let stored = session.plain_client()?.broker(service).collection(collection);
        let has_file = inputs.iter().any(DocumentInput::is_file);
        let export_check = ExportCheck { stored: (has_file && !self.as_new).then(|| stored.clone()) };
        if !self.lines && !has_table {
            if self.resume.is_some() {
                return Err(Failure::usage(
                    "--resume applies only to inserts in batches: tables, and JSON with --lines",
                ));
            }
            return self.insert_together(session, &documents, inputs, export_check).await;
        }
        let schema = if has_table { stored.show().await?.schema } else { String::new() };
        let mut types = TableTypes::new(stored, &schema);
        let json_bytes = inputs.iter().map(|input| input.bytes.filter(|_| !input.is_table)).sum();
        let mut sources = Vec::new();
        for input in inputs {
            sources.push(input.into_source(&mut types, &session.out).await?);
        }
        let checkpoint = self.resume.unwrap_or_default();
        let mut input = Input { arguments: &self.documents, sources, file: 0, to_skip: checkpoint.done };
        if self.dry_run {
            return print_all(session, input);
        }
        let bar = progress_bar(json_bytes);
        let mut report = Report::new(terminal::stdout(), session.out.json);
        let mut target =
            Target { bulk: BulkInsert::new(documents.clone(), self.each, checkpoint), documents, export_check };
        let inserted = insert_all(&mut target, &mut input, &mut report, &bar, IdNote::new(&session.out)).await;
        bar.finish_and_clear();
        let reached = target.bulk.end().await;
        match inserted {
            Ok(()) => report.end(),
            // The input does not reach the position, so the same position would fail again.
            Err(failure) if input.to_skip > 0 => Err(failure),
            Err(failure) => Err(with_resume_hint(report.abort(failure, checkpoint.done), reached)),
        }
    }

    async fn insert_together(
        &self,
        session: &Session,
        documents: &Documents,
        inputs: Vec<DocumentInput<'_>>,
        mut export_check: ExportCheck,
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
        export_check.check(&texts).await?;
        let mut report = Report::new(terminal::stdout(), session.out.json);
        report.add(&documents.insert_texts(texts, self.each).await?);
        report.end()
    }
}

/// Adds how to continue without storing a document twice, or leaving one out.
fn with_resume_hint(failure: Failure, reached: Checkpoint) -> Failure {
    let done = reached.done;
    let until = done.saturating_add(reached.unconfirmed());
    match &failure {
        _ if until == 0 => failure,
        // The position belongs to another insert, so it would be refused again.
        Failure::Api(Error::InvalidArgument { field, .. })
        | Failure::WithMessage { error: Error::InvalidArgument { field, .. }, .. }
            if field == "position" => failure,
        Failure::Api(Error::SessionExpired { .. }) | Failure::WithMessage { error: Error::SessionExpired { .. }, .. } => {
            failure.after(&format!(
                "documents {} to {until} were inserted together or not at all, so look for one of them: if it is there, continue \
                 with --resume {until}; if not, with --resume {done}",
                done.saturating_add(1)
            ))
        }
        _ => failure.after(&format!("to store each document once, repeat the command with --resume {reached}")),
    }
}

/// Refuses to import an export where an insert replaces what the export lacks: who inserted each document, and when it expires.
/// Documents from a file count as an export if they have IDs.
struct ExportCheck {
    /// The collection, as long as there is something to check.
    stored: Option<Documents>,
}

impl ExportCheck {
    async fn check(&mut self, texts: &[String]) -> Result<(), Failure> {
        let Some(stored) = self.stored.take_if(|_| texts.iter().any(|text| has_member(text, "_id"))) else {
            return Ok(());
        };
        let collection = stored.show().await?;
        let loss = if has_member(&collection.schema, "ownerField") {
            "has an ownerField, and an export does not say who inserted them, so their owners could change"
        } else if collection.settings.ttl_ms > 0 {
            "has a time to live, which would start over"
        } else {
            return Ok(());
        };
        Err(Failure::Unmet(format!(
            "these documents have IDs, like an export, but {} {loss}: restore them with `meshstore backup extract`, or pass \
             --as-new to insert them as new documents",
            collection.name
        )))
    }
}

fn has_member(json: &str, wanted: &str) -> bool {
    json.contains(wanted) && members(json).is_some_and(|members| members.iter().any(|(name, _)| name == wanted))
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
    /// How many more documents an earlier command has inserted.
    to_skip: usize,
}

/// Documents that were read together, each with its location.
#[derive(Default)]
struct Batch {
    texts: Vec<String>,
    locations: Vec<Location>,
    bytes: usize,
}

impl Input<'_> {
    /// The first batch. Errors: also `Usage` if there is no document, or fewer than are to be skipped.
    fn first(&mut self) -> Result<Batch, Failure> {
        let is_resumed = self.to_skip > 0;
        let batch = self.next()?;
        if self.to_skip > 0 {
            return Err(Failure::usage(
                "the input ends before the position of --resume: pass the same input as before, and the position that its error named",
            ));
        }
        if batch.texts.is_empty() && !is_resumed { Err(nothing_to_insert()) } else { Ok(batch) }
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
                if self.to_skip > 0 {
                    self.to_skip -= 1;
                    continue;
                }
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

/// The collection, and the insert into it.
struct Target {
    documents: Documents,
    bulk: BulkInsert,
    export_check: ExportCheck,
}

async fn insert_all<W: Write>(
    target: &mut Target,
    input: &mut Input<'_>,
    report: &mut Report<W>,
    bar: &ProgressBar,
    mut id_note: IdNote<'_>,
) -> Result<(), Failure> {
    let by_bytes = bar.length().is_some();
    let mut batch = input.first()?;
    while !batch.texts.is_empty() {
        target.export_check.check(&batch.texts).await?;
        bar.suspend(|| id_note.print_once(&batch.texts));
        let mut locations = batch.locations.as_slice();
        for part in parts(&batch.texts) {
            let (part_locations, rest) = locations.split_at(part.len().min(locations.len()));
            insert_part(target, part, part_locations, input.arguments, report, bar).await?;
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
    target: &mut Target,
    part: &[String],
    locations: &[Location],
    arguments: &[String],
    report: &mut Report<W>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let mut results = Vec::new();
    let inserted = target.bulk.insert_part(part, &mut results).await;
    for (result, location) in results.iter_mut().zip(locations).filter(|(result, _)| !result.error.is_empty()) {
        result.error = format!("{}: {}", location.describe(arguments), result.error);
    }
    // The progress bar may share the terminal with the report.
    bar.suspend(|| report.add(&results));
    let Err(error) = inserted else { return Ok(()) };
    let is_refusal = matches!(error, Error::InvalidArgument { .. } | Error::AlreadyExists { .. } | Error::Refused(_));
    let rest = part.get(results.len()..).unwrap_or_default();
    if is_refusal
        && let Some((index, reason)) = target.documents.first_refused(rest).await
        && let Some(location) = locations.get(results.len() + index)
    {
        let message = format!("{}: {reason}", location.describe(arguments));
        return Err(Failure::WithMessage { message, error });
    }
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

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
        Source::json(Box::new(from), &csv::ReadOptions::default())
    }

    #[test]
    fn input_is_read_one_batch_at_a_time_and_a_bad_line_fails_when_reached() {
        let arguments = ["@first".to_owned(), "@many".to_owned()];
        let sources = vec![source(LINE.as_bytes()), source(Lines { left: 200_000, ready: Vec::new() })];
        let mut input = Input { arguments: &arguments, sources, file: 0, to_skip: 0 };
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
        let mut input = Input { arguments: &arguments, sources, file: 0, to_skip: 0 };
        let batch = input.next().unwrap();
        let locations: Vec<String> = batch.locations.iter().map(|location| location.describe(&arguments)).collect();
        assert_eq!(locations, ["a: line 1", "a: line 3", "line 1", "line 2"]);
        assert!(input.next().unwrap().texts.is_empty() && input.next().unwrap().texts.is_empty());
    }
}
