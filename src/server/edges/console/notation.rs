//! Converts CSV and mongosh's notation for the page, with the code that the CLI uses.
//!
//! A request is a line of JSON with its parameters, followed by its content. The node keeps nothing between requests, so any node
//! can serve the next one. The content is held in memory, which is reserved first. The response may be many times as long, so it is
//! made piece by piece while it is read, and only after all of the content has been checked.

use std::{
    io::{BufRead as _, Cursor},
    iter,
    str::FromStr,
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use futures_util::stream;
use http::{HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::StreamBody;
use meshstore_api::{
    Error, Result, limits,
    model::{Principal, json, text_file},
};
use meshstore_notation::{
    Document,
    csv::{self, DecimalMark, Dialect, FieldPath, Limits, OptionNames, ReadOptions, Sheet, StoredTypes, Writer},
    ids, mongosh,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tonic::{Status, body::Body};

use crate::{
    edges::web::read_body,
    execution::blocking,
    middleware::{
        load_limits::{LoadLimits, Part},
        request::Origin,
    },
    protocol::timeout::Timeout,
};

/// Longest line of parameters, in bytes. It may hold a schema.
const PARAMETER_BYTES: usize = limits::VALUE_BYTES;
/// Largest file to import, in bytes.
const IMPORT_BYTES: usize = 32 << 20;
/// Maximum bytes of objects to export. The page collects up to 128 Mi characters, each of which may take three bytes.
const EXPORT_BYTES: usize = 384 << 20;
/// The column limit is Excel's. The JSON limit exists because the page holds all documents as one string, whose length
/// browsers limit.
const TABLE_LIMITS: Limits = Limits { columns: 16_384, row_bytes: mongosh::MAX_BYTES, json_bytes: 384 << 20 };
/// Bytes of memory per byte of text while it is parsed: as little as two bytes can make a column.
const PARSED_FACTOR: usize = 256;
/// Maximum memory for parsing, since the length of a row and of a document is limited.
const PARSED_BYTES: usize = 64 << 20;
/// Bytes of memory per byte of an object that is converted to a row: as little as six bytes can make a field.
const ROW_FACTOR: usize = 32;

/// The labels in the page's form.
const OPTION_NAMES: OptionNames = OptionNames {
    encoding: "“Encoding”",
    header_line: "“Header line”",
    skip_lines: "“Lines to skip”",
    keep_totals: "“Totals are data”",
    nulls: "“Cells without a value”",
    decimal: "“Decimal mark”",
    dates: "“Order of dates”",
    utc_offset: "“UTC offset”",
    types: "“Types of the columns”",
};

#[derive(Clone, Copy)]
pub(super) enum Conversion {
    /// From a value in mongosh's notation to JSON.
    Mongosh,
    /// From a file to a [`FileSummary`] and its documents, as JSON with a line for each.
    Import,
    /// From JSON objects, each on a line, to a table.
    Export,
}

/// The parts of a response.
type Parts = Box<dyn Iterator<Item = String> + Send>;

impl Conversion {
    /// Errors: `InvalidArgument`; `DeadlineExceeded`; those of the memory budget.
    pub(super) async fn handle(
        self,
        request: Request<Body>,
        principal: Principal,
        load_limits: &Arc<LoadLimits>,
    ) -> Result<Response<Body>, Status> {
        let origin = Origin::of(request.extensions());
        let timeout = Timeout::start(request.headers());
        let memory = load_limits.admit_to_edge(Some(principal), origin.link.as_ref())?;
        let max_bytes = match self {
            Self::Mongosh => mongosh::MAX_BYTES,
            Self::Import => IMPORT_BYTES + PARAMETER_BYTES,
            Self::Export => EXPORT_BYTES,
        };
        let body = timeout.receive(read_body(request.into_body(), max_bytes, &memory)).await?;
        let reserved_bytes = body.len() + (body.len() * PARSED_FACTOR).min(PARSED_BYTES);
        // The page may have abandoned a conversion that is still running, so this one waits for its memory.
        memory.reserve_by(Part::Request, reserved_bytes, timeout.deadline()).await?;
        let reserve_extra = |bytes: usize| memory.reserve(Part::Request, reserved_bytes + bytes);
        let mut parts = blocking(|| match self {
            Self::Mongosh => from_mongosh(body),
            Self::Import => import(body, reserve_extra),
            Self::Export => export(body, reserve_extra),
        })?;
        let pieces = iter::from_fn(move || blocking(|| next_piece(&mut parts))).map(|piece| Ok(Frame::data(piece)));
        let body = load_limits.in_pieces(StreamBody::new(stream::iter(pieces)), memory, origin.unread());
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        Ok(response)
    }
}

fn next_piece(parts: &mut Parts) -> Option<Bytes> {
    let mut piece = parts.next()?;
    while piece.len() < limits::PIECE_BYTES
        && let Some(part) = parts.next()
    {
        piece.push_str(&part);
    }
    Some(piece.into())
}

/// Removes the line of parameters from the front of a request, and parses it.
fn take_parameters<T: DeserializeOwned>(body: &mut Bytes) -> Result<T> {
    let end = body.iter().take(PARAMETER_BYTES).position(|byte| *byte == b'\n').ok_or_else(|| {
        Error::invalid(
            "request",
            "",
            format!("must begin with a line of JSON of at most {} MiB", PARAMETER_BYTES >> 20),
        )
    })?;
    let parameters = json::parsed("request", utf8(body.get(..end).unwrap_or_default())?)?;
    body.advance(end + 1);
    Ok(parameters)
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| Error::invalid("request", "", "must be UTF-8"))
}

#[derive(Deserialize)]
struct MongoshParameters {
    /// The name of the value in error messages, such as `filter`.
    field: String,
}

fn from_mongosh(mut body: Bytes) -> Result<Parts> {
    let MongoshParameters { field } = take_parameters(&mut body)?;
    let json = mongosh::to_json(utf8(&body)?).map_err(|reason| Error::invalid(field, "", reason))?;
    Ok(Box::new(iter::once(json)))
}

/// The options are strings in the CLI's syntax.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ImportParameters {
    file_name: String,
    schema_json: String,
    /// The types of [`FileSummary::undeclared_fields`], which the page has looked up.
    stored_types: StoredTypes,
    /// How many documents to return, for a preview.
    limit: Option<usize>,
    separator: Option<String>,
    encoding: Option<String>,
    header_line: Option<u64>,
    skip_lines: Vec<String>,
    keep_totals: bool,
    nulls: Vec<String>,
    decimal: Option<String>,
    dates: Option<String>,
    utc_offset: Option<String>,
    types: Vec<String>,
}

impl ImportParameters {
    fn read_options(&self) -> Result<ReadOptions, String> {
        fn parse<T: FromStr<Err = &'static str>>(name: &str, text: &str) -> Result<T, String> {
            text.parse().map_err(|rule| format!("{name} {rule}"))
        }
        let names = OPTION_NAMES;
        let line_number = |text: &String| {
            text.parse::<u64>().map_err(|_| format!("{} must be numbers with commas between them", names.skip_lines))
        };
        Ok(ReadOptions {
            separator: self.separator.as_ref().map(|text| parse("“Separator”", text)).transpose()?,
            encoding: self.encoding.as_ref().map(|text| parse(names.encoding, text)).transpose()?,
            header_line: self.header_line,
            skip_lines: self.skip_lines.iter().map(line_number).collect::<Result<_, _>>()?,
            keep_totals: self.keep_totals,
            nulls: self.nulls.as_slice().into(),
            decimal: self.decimal.as_ref().map(|text| parse(names.decimal, text)).transpose()?,
            dates: self.dates.as_ref().map(|text| parse(names.dates, text)).transpose()?,
            utc_offset: self.utc_offset.as_ref().map(|text| parse(names.utc_offset, text)).transpose()?,
            types: self.types.iter().map(|text| parse(names.types, text)).collect::<Result<_, _>>()?,
            names,
            limits: TABLE_LIMITS,
        })
    }
}

/// The result of inspecting a file. An error in the file is part of the result, since the page then offers the options for its
/// columns.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct FileSummary {
    is_table: bool,
    /// The names of the columns, if the header could be read.
    titles: Vec<String>,
    /// The fields whose types depend on the stored documents.
    undeclared_fields: Vec<FieldPath>,
    count: usize,
    /// How the file was read, where that is not obvious.
    notes: Vec<String>,
    error: Option<String>,
}

type Documents = Box<dyn Iterator<Item = Document> + Send>;

fn import(mut body: Bytes, reserve_extra: impl Fn(usize) -> Result<()>) -> Result<Parts> {
    let parameters: ImportParameters = take_parameters(&mut body)?;
    // A byte of another encoding may become three. A copy of UTF-8 fits into the memory for parsing, which begins only later.
    if parameters.encoding.is_some() || std::str::from_utf8(&body).is_err() {
        reserve_extra(3 * body.len())?;
    }
    let mut summary = FileSummary::default();
    let documents = read_file(body.into(), &parameters, &mut summary).unwrap_or_else(|reason| {
        summary.error = Some(reason);
        Box::new(iter::empty())
    });
    let documents = documents.take(parameters.limit.unwrap_or(usize::MAX));
    Ok(Box::new(iter::once(json_line(&summary)).chain(documents.map(|document| json_line(&document)))))
}

fn read_file(content: Vec<u8>, parameters: &ImportParameters, summary: &mut FileSummary) -> Result<Documents, String> {
    let name = parameters.file_name.to_lowercase();
    let is_named_json = [".json", ".jsonl", ".ndjson"].iter().any(|extension| name.ends_with(extension));
    summary.is_table = csv::is_table(&name, &content, !is_named_json)?;
    let options = parameters.read_options()?;
    if summary.is_table {
        let sheet = Sheet::open(content, &options)?;
        summary.titles = sheet.titles().map(String::from).collect();
        let declared = csv::declared_types(&parameters.schema_json);
        summary.undeclared_fields = sheet.undeclared_fields(&declared)?;
        let mut reader = sheet.into_reader(&declared, &mut parameters.stored_types.clone())?;
        summary.count = reader.count;
        summary.notes = std::mem::take(&mut reader.notes);
        return Ok(Box::new(reader));
    }
    let text = options.decode(content.as_slice()).into_text(content.len())?;
    drop(content);
    for document in mongosh::Documents::new(&text) {
        let Document { line, json } = document?;
        if !json.starts_with('{') || json.len() > mongosh::MAX_BYTES {
            return Err(format!("line {line} must have an object of at most {} MiB", mongosh::MAX_BYTES >> 20));
        }
        if summary.notes.is_empty() {
            summary.notes.extend(ids::note_numeric(&json).map(|note| format!("line {line}: {note}")));
        }
        summary.count += 1;
    }
    if summary.count == 0 {
        return Err("is empty".into());
    }
    Ok(Box::new(mongosh::Documents::new(text).map_while(Result::ok)))
}

fn json_line(item: &impl Serialize) -> String {
    // Strings and numbers always serialise.
    serde_json::to_string(item).unwrap_or_default() + "\n"
}

#[derive(Deserialize)]
struct ExportParameters {
    separator: char,
}

fn export(mut body: Bytes, reserve_extra: impl Fn(usize) -> Result<()>) -> Result<Parts> {
    let ExportParameters { separator } = take_parameters(&mut body)?;
    let decimal = match separator {
        ',' | '\t' => DecimalMark::Point,
        ';' => DecimalMark::Comma,
        _ => return Err(Error::invalid("separator", separator.to_string(), "must be a comma, a semicolon or a tab")),
    };
    let mut writer = Writer::new(Dialect { separator, decimal });
    let objects = utf8(&body)?;
    let row_bytes = objects.lines().map(str::len).max().unwrap_or(0) * ROW_FACTOR;
    reserve_extra(row_bytes)?;
    for object in objects.lines() {
        writer.observe(object).map_err(|reason| Error::invalid("request", "", reason))?;
        reserve_extra(row_bytes + writer.memory_bytes())?;
    }
    // Without the byte order mark Excel does not read the file as UTF-8.
    let header = format!("{}{}\r\n", text_file::MARK, writer.header().unwrap_or_default());
    let rows = Cursor::new(body).lines().map_while(Result::ok).map(move |object| writer.row(&object) + "\r\n");
    Ok(Box::new(iter::once(header).chain(rows)))
}
