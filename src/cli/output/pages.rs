//! Prints a list page by page, so that its size does not matter: as one JSON value, as CSV or TSV, or as a table.
//!
//! If a later page cannot be read, the JSON value stays unfinished, so that no parser takes a part for the whole.

use serde_json::{Value, json};

use super::{List, Output, lists::DocumentPrinter, more, table};
use crate::failure::Failure;

/// The state of a list whose pages are being printed.
pub(crate) struct ListPrinter<'a> {
    out: &'a Output,
    /// The rows for `--csv` or `--tsv`.
    spooled: Option<DocumentPrinter>,
    /// The header that the table has so far.
    columns: Vec<String>,
    has_items: bool,
    next_cursor: String,
    revision: Option<u64>,
}

impl<'a> ListPrinter<'a> {
    pub(crate) fn new(out: &'a Output) -> Self {
        let spooled = out.table.map(|format| format.printer());
        Self { out, spooled, columns: Vec::new(), has_items: false, next_cursor: String::new(), revision: None }
    }

    /// Prints the next page. The header of a table is repeated only if the page has other columns.
    pub(crate) fn print(&mut self, columns: &[&str], page: List) -> Result<(), Failure> {
        let List { items, rows, next_cursor, revision } = page;
        self.next_cursor = next_cursor;
        self.revision = revision;
        if items.is_empty() && rows.is_empty() {
            return Ok(());
        }
        if let (Some(format), Some(spooled)) = (self.out.table, &mut self.spooled) {
            format.add(spooled, &items)?;
        } else if self.out.json {
            let items: Vec<String> = items.iter().map(Value::to_string).collect();
            let before = if self.has_items { "," } else { r#"{"items":["# };
            self.out.json_text(&format!("{before}{}", items.join(",")))?;
        } else if self.columns == columns {
            self.out.line(&table(&[], rows))?;
        } else {
            self.columns = columns.iter().map(ToString::to_string).collect();
            self.out.line(&table(columns, rows))?;
        }
        self.has_items = true;
        Ok(())
    }

    /// Ends the list, and says how to continue if a limit has cut it.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        let Self { out, spooled, has_items, next_cursor, revision, .. } = self;
        if let Some(spooled) = spooled {
            spooled.finish()?;
            if !next_cursor.is_empty() {
                out.note(&more(&next_cursor));
            }
            return Ok(());
        }
        if out.json {
            let before = if has_items { "" } else { r#"{"items":["# };
            let end = format!(r#"],"next_cursor":{},"revision":{}}}"#, json!(next_cursor), json!(revision));
            return out.line(&format!("{before}{end}"));
        }
        if !has_items {
            out.line("none")?;
        }
        if next_cursor.is_empty() { Ok(()) } else { out.line(&format!("\n{}", more(&next_cursor))) }
    }
}
