//! CSV and TSV, as spreadsheets save and open them, and as pandas, Compass and mongoexport write them.
//!
//! On import, `records` splits a text into cells, `layout` finds the separator and the header, `totals` and `subtotals` the rows that
//! are no data, `column` decides the type of each column from all its cells and from what is `stored`, `paths` its field, and `read`
//! makes the documents. Where a cell could be stored with a wrong value or type, the table is refused, and the error names the option
//! to set and the `refused` lines. Notes only tell how the table was read. `write` exports documents, and `escape` ensures that they
//! are read back with the same values.

mod column;
mod dates;
mod escape;
mod layout;
mod numbers;
mod options;
mod paths;
mod read;
mod records;
mod refused;
mod stored;
mod subtotals;
#[cfg(test)]
mod tests;
mod totals;
mod write;

use meshstore_api::model::text::{cell, visible};

pub use self::{
    column::{Type, Types, declared_types},
    dates::DateOrder,
    layout::is_table,
    numbers::DecimalMark,
    options::{ColumnType, Limits, OptionNames, ReadOptions, Separator, UtcOffset},
    read::{Reader, Sheet},
    stored::{FieldPath, StoredType, StoredTypes},
    write::{Dialect, Writer},
};

/// Formats a cell or a column name for a note or an error message.
fn display_text(text: &str) -> String {
    format!("\"{}\"", cell(&visible(text)))
}
