//! `--csv` and `--tsv`: which commands have them, and how the list in their JSON result becomes a table.

use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use meshstore_api::model::{json::one_line, numbers::placeholder, text_file};
use meshstore_notation::{
    csv::{DecimalMark, Dialect, Writer},
    syntax::{pattern, quote},
};
use serde_json::{Map, Value, json};
use tempfile::SpooledTempFile;

use super::{Output, terminal, time};
use crate::{failure::Failure, input::table_options::decimal_mark};

/// How many bytes of rows are buffered in memory before they spill to a file.
const IN_MEMORY: usize = 16 << 20;
/// Options that choose another output.
const OTHER_FORMATS: [&str; 4] = ["raw", "explain", "keys", "null"];
/// Members that identify an item. They are the first columns.
const FIRST_COLUMNS: [&str; 7] = ["key", "id", "node_id", "name", "mailbox", "index", "value"];

/// The JSON Pointer to the list in a command's JSON result; `None` if the command prints no list.
fn list_pointer(command: &str) -> Option<&'static str> {
    Some(match command.strip_prefix("meshstore ")? {
        "backup list" | "data archive read" | "policy quota list" | "policy role list" | "registry search" => "",
        "broker validate" | "data validate" => "/misfits",
        "data status" => "/migrations",
        "dev timeline" => "/timeline",
        "doc distinct" => "/values",
        "member list" => "/members",
        "mesh converged" => "/nodes",
        "mesh path" => "/paths",
        "broker grants pending"
        | "doc aggregate"
        | "doc find"
        | "kv get-many"
        | "kv history"
        | "kv query"
        | "mailbox dead-letters"
        | "mailbox subscriptions"
        | "mesh history"
        | "mesh nodes"
        | "registry schemas"
        | "registry versions" => "/items",
        other if other.ends_with(" list") => "/items",
        _ => return None,
    })
}

/// Fields that were added to a command's items after its release. They become the last columns, so that existing
/// columns keep their positions.
fn last_columns(command: &str) -> &'static [&'static str] {
    match command {
        "meshstore mailbox dead-letters" => &["envelope"],
        "meshstore mailbox list" => &["blocked", "discarded"],
        "meshstore mesh nodes" => &["address"],
        _ => &[],
    }
}

// No doc comment: clap would make it the description of each command.
#[derive(Args)]
struct TableArgs {
    /// Print the list as CSV, for spreadsheets
    #[arg(long, group = "table")]
    csv: bool,
    /// Print the list as tab-separated values
    #[arg(long, group = "table")]
    tsv: bool,
    /// Decimal mark in CSV and TSV; with `comma`, CSV has semicolons between its cells [default: point]
    #[arg(long, value_name = "MARK", requires = "table", value_parser = decimal_mark())]
    decimal: Option<DecimalMark>,
}

/// Adds the options to all commands that print a list. `name` is the full name of `command`.
pub(crate) fn with_table_options(command: Command, name: &str) -> Command {
    if list_pointer(name).is_none() {
        return command.mut_subcommands(|inner| {
            let name = format!("{name} {}", inner.get_name());
            with_table_options(inner, &name)
        });
    }
    let others =
        command.get_arguments().filter(|option| OTHER_FORMATS.contains(&option.get_long().unwrap_or_default()));
    let others: Vec<_> = others.map(|option| option.get_id().clone()).collect();
    TableArgs::augment_args(command)
        .mut_arg("csv", |option| option.conflicts_with_all(&others))
        .mut_arg("tsv", |option| option.conflicts_with_all(&others))
}

/// The table format selected by `--csv` or `--tsv`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableFormat {
    dialect: Dialect,
    list_pointer: &'static str,
    last_columns: &'static [&'static str],
}

impl TableFormat {
    /// Reads the options of the command with this full name.
    pub(crate) fn chosen(matches: &ArgMatches, name: &str) -> Option<Self> {
        let list_pointer = list_pointer(name)?;
        let innermost = std::iter::successors(Some(matches), |outer| Some(outer.subcommand()?.1)).last()?;
        let TableArgs { csv, tsv, decimal } = TableArgs::from_arg_matches(innermost).ok()?;
        let decimal = decimal.unwrap_or_default();
        let separator = match decimal {
            _ if tsv => '\t',
            DecimalMark::Point => ',',
            DecimalMark::Comma => ';',
        };
        (csv || tsv).then_some(Self {
            dialect: Dialect { separator, decimal },
            list_pointer,
            last_columns: last_columns(name),
        })
    }

    fn has_bare_values(self) -> bool {
        self.list_pointer == "/values"
    }

    /// An empty table for the items of a list.
    pub(super) fn printer(self) -> DocumentPrinter {
        let writer = Writer::new(self.dialect);
        let writer = if self.has_bare_values() { writer } else { writer.with_empty_texts_unmarked() };
        DocumentPrinter::Table(SpooledTable::new(writer))
    }

    /// Adds a row for each item.
    pub(super) fn add(self, printer: &mut DocumentPrinter, items: &[Value]) -> io::Result<()> {
        for item in items {
            let row = match item {
                _ if self.has_bare_values() => json!({ "value": item }).to_string(),
                Value::Object(members) => row(members, self.last_columns),
                key => json!({ "key": key }).to_string(),
            };
            printer.print(&placeholder::restore(&row))?;
        }
        Ok(())
    }

    /// Prints the list in `result` as a table. Notes about further pages and missing items go to standard error.
    pub(super) fn print(self, out: &Output, result: &Value) -> Result<(), Failure> {
        let items = result.pointer(self.list_pointer).and_then(Value::as_array);
        let items = items.ok_or_else(|| Failure::usage("this result is not a list: leave out --csv and --tsv"))?;
        let mut printer = self.printer();
        self.add(&mut printer, items)?;
        printer.finish()?;
        if let Some(cursor) = result.get("next_cursor").and_then(Value::as_str).filter(|cursor| !cursor.is_empty()) {
            out.note(&super::more(cursor));
        }
        if let Some(total) = result.get("total").and_then(Value::as_u64).filter(|total| *total > items.len() as u64) {
            out.note(&format!("{} of {total}; the others with --offset", items.len()));
        }
        for name in ["missing", "unreachable"] {
            if let Some(list) = result.get(name).filter(|list| list.get(0).is_some()) {
                out.note(&format!("{name}: {list}"));
            }
        }
        Ok(())
    }
}

/// An item as a row, with human-readable timestamps.
fn row(members: &Map<String, Value>, last_columns: &[&str]) -> String {
    let mut members: Vec<_> = members.iter().collect();
    members.sort_by_key(|(name, _)| FIRST_COLUMNS.iter().position(|first| first == name).unwrap_or(usize::MAX));
    members.sort_by_key(|(name, _)| last_columns.iter().position(|last| last == name));
    let member = |(name, value): (&String, &Value)| match name.strip_suffix("_ms") {
        Some(stem) if stem == "at" || stem.ends_with("_at") => {
            format!("{}:{}", quote(stem), Value::from(value.as_u64().filter(|ms| *ms > 0).map(time)))
        }
        _ => format!("{}:{value}", quote(name)),
    };
    format!("{{{}}}", members.into_iter().map(member).collect::<Vec<_>>().join(","))
}

/// Prints any number of JSON objects: as a table if the user has asked for one, or else one on each line.
pub(crate) enum DocumentPrinter {
    Lines(BufWriter<terminal::Stdout>),
    Table(SpooledTable),
}

impl DocumentPrinter {
    pub(super) fn new(table: Option<TableFormat>) -> Self {
        match table {
            Some(format) => Self::Table(SpooledTable::new(Writer::new(format.dialect))),
            None => Self::Lines(BufWriter::new(terminal::stdout())),
        }
    }

    pub(crate) fn print(&mut self, object: &str) -> io::Result<()> {
        match self {
            Self::Lines(out) => writeln!(out, "{}", one_line(object)),
            Self::Table(table) => table.add(object),
        }
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        match self {
            Self::Lines(mut out) => out.flush(),
            Self::Table(table) => table.finish(terminal::stdout()),
        }
    }
}

/// A table whose rows are spooled to a temporary file, because the header depends on all of them.
pub(crate) struct SpooledTable {
    writer: Writer,
    rows: BufWriter<SpooledTempFile>,
    is_ascii: bool,
}

impl SpooledTable {
    fn new(writer: Writer) -> Self {
        Self { writer, rows: BufWriter::new(SpooledTempFile::new(IN_MEMORY)), is_ascii: true }
    }

    fn add(&mut self, object: &str) -> io::Result<()> {
        self.writer.observe(object).map_err(io::Error::other)?;
        self.is_ascii &= is_ascii(object);
        writeln!(self.rows, "{}", one_line(object))
    }

    /// Writes the table; nothing if it has no columns.
    fn finish(self, out: impl Write) -> io::Result<()> {
        let Some(header) = self.writer.header() else { return Ok(()) };
        let mut out = BufWriter::new(out);
        // Excel reads UTF-8 only after a byte order mark. It confuses other programs, so it is left out where possible.
        if !self.is_ascii {
            write!(out, "{}", text_file::MARK)?;
        }
        writeln!(out, "{header}")?;
        let mut rows = self.rows.into_inner()?;
        rows.rewind()?;
        for row in BufReader::new(rows).lines() {
            writeln!(out, "{}", self.writer.row(&row?))?;
        }
        out.flush()
    }
}

/// Whether the texts in JSON are ASCII once they are unescaped.
fn is_ascii(json: &str) -> bool {
    json.is_ascii() && !pattern!(r"\\u([^0]|0[^0]|00[^0-7])").is_match(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_escape_beyond_ascii_needs_a_byte_order_mark() {
        assert!([r#""2026\u002d01-31""#, r#""\u007f""#].into_iter().all(is_ascii));
        assert!(!["\"é\"", r#""\u00e9""#, r#""\u0100""#, r#""\u20ac""#].into_iter().any(is_ascii));
    }
}
