//! Prints every result as text for people, or as one JSON value for programs; lists also as CSV or TSV.
//!
//! Control characters in lines, tables and notes are escaped here, so a command may print any name as it is stored.

pub(crate) mod atomic_file;
pub(crate) mod explain;
pub(crate) mod lists;
pub(crate) mod ownership;
pub(crate) mod pages;
pub(crate) mod progress;
pub(crate) mod terminal;

use std::io::{self, IsTerminal, Write};

use base64::{Engine, prelude::BASE64_STANDARD};
use comfy_table::{ContentArrangement, Table, presets};
pub(crate) use meshstore_api::model::text::{cell, shell_quote, visible};
use meshstore_api::model::{isolation::UNCOMMITTED, numbers::placeholder, text::is_control};
use meshstore_client::{Page, Stored, Written};
use serde_json::{Map, Value, json};

use self::{
    lists::{DocumentPrinter, TableFormat},
    pages::ListPrinter,
};
use crate::{failure::Failure, input::options::Options};

/// The output of a command, as text, JSON or a table.
pub(crate) struct Output {
    pub(crate) json: bool,
    pub(crate) table: Option<TableFormat>,
    /// Whether the command runs in a transaction, so that its writes take effect only at the commit.
    pub(crate) in_transaction: bool,
}

impl Output {
    pub(crate) fn new(json: bool) -> Self {
        Self { json, table: None, in_transaction: false }
    }

    /// The output format selected by the global options.
    pub(crate) fn chosen(options: &Options) -> Self {
        Self { table: options.table, ..Self::new(options.json) }
    }

    /// Whether a person reads the result as it is printed.
    pub(crate) fn is_text_on_terminal(&self) -> bool {
        !self.json && self.table.is_none() && io::stdout().is_terminal()
    }

    /// Writes exactly these bytes, unless standard output is a terminal that they would control.
    pub(crate) fn raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = terminal::stdout();
        stdout.write_all(bytes)?;
        Ok(stdout.flush()?)
    }

    /// Writes a note about the result to standard error.
    pub(crate) fn note(&self, text: &str) {
        // The result is complete without the note.
        let _ = writeln!(io::stderr().lock(), "{}", visible(text));
    }

    /// Reports on standard error how the input was interpreted, for the user to check.
    pub(crate) fn assumption(&self, note: &str) {
        self.note(&if self.json { json!({ "note": visible(note) }).to_string() } else { format!("note: {note}") });
    }

    /// Clears the screen, if standard output is a terminal and shows text.
    pub(crate) fn clear(&self) -> Result<(), Failure> {
        if !self.is_text_on_terminal() {
            return Ok(());
        }
        // ANSI escapes: cursor home, erase display.
        Ok(io::stdout().write_all(b"\x1b[H\x1b[2J")?)
    }

    /// Writes a line of text, or with `--json` a line of JSON.
    pub(crate) fn line(&self, text: &str) -> Result<(), Failure> {
        let line = format!("{text}\n");
        if self.json { self.json_text(&line) } else { self.raw(visible(&placeholder::restore(&line)).as_bytes()) }
    }

    /// Writes JSON, with all digits of its numbers.
    pub(crate) fn json_text(&self, json: &str) -> Result<(), Failure> {
        self.raw(placeholder::restore(json).as_bytes())
    }

    /// Writes the JSON value, the list in it as a table, or the text, as the user has chosen.
    pub(crate) fn print(&self, json: &Value, text: impl FnOnce() -> String) -> Result<(), Failure> {
        match self.table {
            Some(table) => table.print(self, json),
            None => self.line(&if self.json { json.to_string() } else { text() }),
        }
    }

    /// A printer for bare documents, without their metadata.
    pub(crate) fn documents(&self) -> DocumentPrinter {
        DocumentPrinter::new(self.table)
    }

    /// Writes the result of a write.
    pub(crate) fn written(&self, written: Written) -> Result<(), Failure> {
        let Written { revision, leader_id } = written;
        self.print(&json!({ "revision": revision, "leader_id": leader_id }), || match self.in_transaction {
            true => Self::pending_commit(revision),
            false => format!("done at revision {revision} (leader: node {leader_id})"),
        })
    }

    /// The text for a write that takes effect at the commit of its transaction.
    pub(crate) fn pending_commit(revision: u64) -> String {
        format!("takes effect at the commit (the transaction reads revision {revision})")
    }

    /// Writes a list, as JSON objects or as a table.
    pub(crate) fn list(&self, columns: &[&str], list: List) -> Result<(), Failure> {
        let mut printer = ListPrinter::new(self);
        printer.print(columns, list)?;
        printer.finish()
    }
}

/// The hint printed below a page when more pages follow.
pub(crate) fn more(cursor: &str) -> String {
    format!("more with --cursor {cursor} (or all with --all)")
}

/// A list or one of its pages, both as JSON and as rows of a table.
#[derive(Default)]
pub(crate) struct List {
    pub(crate) items: Vec<Value>,
    pub(crate) rows: Vec<Vec<String>>,
    pub(crate) next_cursor: String,
    /// `None` for a list that has no pages.
    pub(crate) revision: Option<u64>,
}

impl List {
    /// Renders each item of a page with `object` and `row`.
    pub(crate) fn of<T>(page: &Page<T>, object: impl Fn(&T) -> Value, row: impl Fn(&T) -> Vec<String>) -> Self {
        Self {
            items: page.items.iter().map(object).collect(),
            rows: page.items.iter().map(row).collect(),
            next_cursor: page.next_cursor.clone(),
            revision: Some(page.revision),
        }
    }
}

/// Renders a table, no wider than the terminal; without a header if there are no `columns`.
pub(crate) fn table(columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    if let Some(width) = terminal_width() {
        table.set_width(width);
    }
    if !columns.is_empty() {
        table.set_header(columns.iter().map(|column| column.to_uppercase()));
    }
    // Cells are escaped before they are measured, so that the columns stay aligned.
    for row in rows {
        table.add_row(row.iter().map(|cell| visible(cell).into_owned()).collect::<Vec<_>>());
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

fn terminal_width() -> Option<u16> {
    let stdout = io::stdout();
    if !stdout.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(stdout).ok()?;
    (size.ws_col > 0).then_some(size.ws_col)
}

/// Renders `name  value` lines, with the values aligned.
pub(crate) fn fields(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines: Vec<String> = fields.iter().map(|(name, value)| format!("{name:width$}  {value}")).collect();
    lines.join("\n")
}

/// Bytes for display: as text if they are UTF-8, else in base64.
pub(crate) fn display_bytes(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => visible(text).into_owned(),
        Err(_) => format!("({} bytes, base64) {}", bytes.len(), BASE64_STANDARD.encode(bytes)),
    }
}

/// Adds bytes to an object: under `name` if they are text, else under `name_base64`.
pub(crate) fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.into(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), BASE64_STANDARD.encode(bytes).into()),
    };
}

/// Adds the version, revisions and times of a value, as JSON members.
pub(crate) fn put_version<T>(object: &mut Map<String, Value>, stored: &Stored<T>) {
    object.insert("version".into(), stored.version.into());
    object.insert("create_revision".into(), stored.create_revision.into());
    object.insert("mod_revision".into(), stored.mod_revision.into());
    object.insert("created_at_ms".into(), stored.created_at_ms.into());
    object.insert("updated_at_ms".into(), stored.updated_at_ms.into());
}

/// The version, revisions and times of a value, as lines.
pub(crate) fn version_fields<T>(stored: &Stored<T>) -> Vec<(&'static str, String)> {
    vec![
        ("version", stored.version.to_string()),
        ("created", format!("{} ({})", time(stored.created_at_ms), revision(stored.create_revision))),
        ("updated", format!("{} ({})", time(stored.updated_at_ms), revision(stored.mod_revision))),
    ]
}

/// A revision for display; an uncommitted change has none.
pub(crate) fn revision(revision: u64) -> String {
    if revision == UNCOMMITTED { "not committed".into() } else { format!("revision {revision}") }
}

/// A revision as a table cell: the bare number, or `not committed`.
pub(crate) fn revision_cell(revision: u64) -> String {
    if revision == UNCOMMITTED { "not committed".into() } else { revision.to_string() }
}

/// A key as one line, even if it contains line breaks.
pub(crate) fn key(key: &str) -> String {
    key.chars().map(|char| if is_control(char) { char.escape_default().to_string() } else { char.into() }).collect()
}

/// Parses JSON, and keeps all digits of its numbers. The store contains only valid JSON; any other text would be shown
/// unchanged.
pub(crate) fn parsed(text: &str) -> Value {
    placeholder::parse(text).unwrap_or_else(|_| text.into())
}

/// Milliseconds since 1970 as a date and time of day, UTC.
pub(crate) fn time(ms: u64) -> String {
    let days = ms / 86_400_000;
    let in_day = ms % 86_400_000;
    // Days to a civil date, by eras of 400 years that begin on 1 March.
    let z = days + 719_468;
    let era = z / 146_097;
    let day_of_era = z % 146_097;
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    let hour = in_day / 3_600_000;
    let minute = in_day / 60_000 % 60;
    let second = in_day / 1_000 % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", in_day % 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc() {
        assert_eq!(time(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(time(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(time(1_735_689_599_999), "2024-12-31T23:59:59.999Z");
        assert_eq!(time(1_709_164_800_000 + 3_661_001), "2024-02-29T01:01:01.001Z");
        assert!(time(u64::MAX).starts_with("584556019-"));
    }

    #[test]
    fn a_value_cannot_control_the_terminal() {
        assert_eq!(visible("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\n");
        assert_eq!(key("a\u{202e}b\n"), "a\\u{202e}b\\n");
        assert_eq!(display_bytes(&[0xff, 0]), "(2 bytes, base64) /wA=");
        assert_eq!(cell("a\nb"), "a b");
        assert_eq!(key("a\nb\tc"), "a\\nb\\tc");
        assert_eq!(cell(&"é".repeat(200)).chars().count(), 81);
    }

    #[test]
    fn binary_values_are_base64_in_json() {
        let mut object = Map::new();
        put_bytes(&mut object, "value", b"text");
        put_bytes(&mut object, "content", &[0xff]);
        assert_eq!(Value::Object(object), json!({ "value": "text", "content_base64": "/w==" }));
    }
}
