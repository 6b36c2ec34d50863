//! CSV and TSV, as spreadsheets save and open them, and as pandas, Compass and mongoexport write them.
//!
//! On import, `encoding` decodes a file, `records` splits it into cells, `layout` finds the separator and the header,
//! `column` decides the type of each column from all its cells, `paths` its field, and `read` makes the documents. Each
//! assumption is reported as a note; an ambiguity that cannot be resolved is an error that names the option to set. `write`
//! exports documents, and `escape` ensures that they are read back with the same values.

mod column;
mod dates;
mod encoding;
mod escape;
mod layout;
mod numbers;
mod options;
mod paths;
mod read;
mod records;
#[cfg(test)]
mod tests;
mod write;

use meshstore_api::model::text::{cell, visible};

pub use self::{
    column::{Type, Types, declared_types},
    dates::DateOrder,
    layout::is_table,
    numbers::DecimalMark,
    options::{ColumnType, Encoding, Limits, OptionNames, ReadOptions, Separator, UtcOffset},
    read::{Reader, Sheet},
    write::{Dialect, Writer},
};

/// Formats a cell or a column name for a note or an error message.
fn display_text(text: &str) -> String {
    format!("\"{}\"", cell(&visible(text)))
}
