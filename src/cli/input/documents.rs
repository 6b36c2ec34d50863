//! Reads documents from an argument or file: JSON, mongosh notation, or CSV and TSV rows.

use std::{
    fs::File,
    io::{self, BufReader, Cursor, Read},
};

use meshstore_api::{
    limits,
    model::text_file::{self, Utf8, Values},
};
use meshstore_notation::{Document, csv, mongosh};

use super::{file_argument, object, read, table_types::TableTypes, unreadable};
use crate::{failure::Failure, output::Output};

/// Maximum size of a CSV or TSV input, in bytes. It is held in memory, since a column's type depends on all its cells.
const TABLE_BYTES: usize = 512 << 20;

/// An opened argument, whose first bytes were read to detect its format.
pub(crate) struct DocumentInput<'a> {
    /// `None` if the documents are given inline in the argument.
    path: Option<&'a str>,
    reader: Box<dyn Read>,
    options: &'a csv::ReadOptions,
    /// The size of the input; `None` unless it is a regular file.
    pub(crate) bytes: Option<u64>,
    pub(crate) is_table: bool,
}

/// The JSON values of an input in any encoding.
type JsonValues = Values<BufReader<Utf8<Box<dyn Read>>>>;

/// A stream of documents.
pub(crate) enum Source {
    Json(Box<JsonValues>),
    Table(csv::Reader),
}

impl<'a> DocumentInput<'a> {
    /// Opens the input and detects its format. Errors: `Usage` if it is recognisably another kind of file, or if it is
    /// JSON and CSV options were given.
    pub(crate) fn open(argument: &'a str, options: &'a csv::ReadOptions) -> Result<Self, Failure> {
        let path = file_argument(argument)?;
        let mut bytes = None;
        let reader: Box<dyn Read> = match path {
            Some("-") => Box::new(io::stdin()),
            Some(path) => {
                let file = File::open(path).map_err(|error| unreadable(path, &error))?;
                bytes = file.metadata().ok().filter(std::fs::Metadata::is_file).map(|file| file.len());
                Box::new(file)
            }
            None => Box::new(Cursor::new(object(argument)?)),
        };
        let (head, rest) = split_head(reader).map_err(|error| unreadable(path.unwrap_or_default(), &error))?;
        let has_options = options.is_for_table();
        let is_table = match path {
            Some(path) => {
                csv::is_table(path, &head, has_options).map_err(|reason| Failure::usage(reason).in_file(path))?
            }
            None => false,
        };
        if has_options && !is_table {
            return Err(Failure::usage("the options for CSV and TSV do not apply to JSON: leave them out"));
        }
        if path.is_none() && options.encoding.is_some() {
            return Err(Failure::usage("--encoding applies only to files and standard input: leave it out"));
        }
        Ok(Self { path, reader: Box::new(Cursor::new(head).chain(rest)), options, bytes, is_table })
    }

    /// Whether the documents come from a file or standard input.
    pub(crate) fn is_file(&self) -> bool {
        self.path.is_some()
    }

    /// Reads all documents of a non-tabular input: one document, a sequence, or an array. If `each` is set, malformed
    /// documents are passed through unchanged, so that they are rejected individually.
    pub(crate) fn read_all(self, each: bool) -> Result<Vec<String>, Failure> {
        let path = self.path.unwrap_or("the argument");
        let bytes = read(path, self.reader, limits::VALUE_BYTES)?;
        let text = self.options.decode(bytes.as_slice()).into_text(bytes.len());
        let text = text.map_err(|reason| Failure::usage(reason).in_file(path))?;
        let documents: Vec<Document> = match mongosh::Documents::new(&text).collect() {
            Ok(documents) => documents,
            Err(_) if each => {
                let mut source = Source::json(Box::new(Cursor::new(text.clone())), &csv::ReadOptions::default());
                std::iter::from_fn(|| source.next_document().transpose()).collect::<Result<_, _>>()?
            }
            Err(reason) => return Err(super::invalid_notation("document", self.path, &reason)),
        };
        // An argument without any document is sent as it is, so that the error says what is wrong with it.
        Ok(if documents.is_empty() {
            vec![text]
        } else {
            documents.into_iter().map(|document| document.json).collect()
        })
    }

    /// Converts the input into a document stream. A table is first validated as a whole, and the notes on it are printed.
    pub(crate) async fn into_source(self, types: &mut TableTypes, out: &Output) -> Result<Source, Failure> {
        let Some(path) = self.path.filter(|_| self.is_table) else {
            return Ok(Source::json(self.reader, self.options));
        };
        let refusal = |reason: String| Failure::usage(reason).in_file(path);
        let sheet = csv::Sheet::open(read(path, self.reader, TABLE_BYTES)?, self.options).map_err(refusal)?;
        types.look_up(sheet.undeclared_fields(&types.declared).map_err(refusal)?).await?;
        let table = sheet.into_reader(&types.declared, &mut types.stored).map_err(refusal)?;
        for note in &table.notes {
            out.assumption(&format!("{}: {note}", super::name(path)));
        }
        Ok(Source::Table(table))
    }
}

/// Reads the first bytes of an input, and returns them and a reader for the rest. An input that is already exhausted is
/// closed: there may be more arguments than the open file limit allows, and a terminal reports EOF only once.
fn split_head(reader: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    let mut beginning = reader.take(text_file::BEGINNING_BYTES);
    beginning.read_to_end(&mut head)?;
    let rest: Box<dyn Read> = if beginning.limit() == 0 { beginning.into_inner() } else { Box::new(io::empty()) };
    Ok((head, rest))
}

impl Source {
    pub(crate) fn json(reader: Box<dyn Read>, options: &csv::ReadOptions) -> Self {
        Self::Json(Box::new(Values::new(BufReader::new(options.decode(reader)), limits::VALUE_BYTES)))
    }

    /// The next document; `None` after the last.
    pub(crate) fn next_document(&mut self) -> Result<Option<Document>, Failure> {
        match self {
            // The node refuses a malformed document like any other, so `--each` continues after it.
            Self::Json(values) => Ok(values
                .next_value()?
                .map(|(line, text)| Document { line, json: mongosh::to_json(text).unwrap_or_else(|_| text.into()) })),
            Self::Table(table) => Ok(table.next()),
        }
    }
}
