//! The options for what cannot be inferred from a table itself. Each is parsed from the text that a user gives.

use std::{io::Read, str::FromStr, sync::Arc};

use meshstore_api::model::text_file::{Encoding, Utf8};

use super::{
    column::Type,
    dates::{self, DateOrder},
    numbers::DecimalMark,
};

/// How to read a table. Options that are `None` are detected automatically.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadOptions {
    /// The character between cells.
    pub separator: Option<Separator>,
    /// The encoding of a file without a byte order mark; UTF-8 by default.
    pub encoding: Option<Encoding>,
    /// The line with the names of the columns, from 1.
    pub header_line: Option<u64>,
    /// The lines in which rows begin that are no data, such as units and totals.
    pub skip_lines: Vec<u64>,
    /// Whether rows that look like totals, or repeat the header, are data.
    pub keep_totals: bool,
    /// The cells that mean null, besides `null`.
    pub nulls: Arc<[String]>,
    /// The decimal mark of numbers.
    pub decimal: Option<DecimalMark>,
    /// How to read dates like 01/02/2026.
    pub dates: Option<DateOrder>,
    /// The UTC offset to assume for times without one.
    pub utc_offset: Option<UtcOffset>,
    /// Column types, which override the schema. If a column has several, the last one wins.
    pub types: Vec<ColumnType>,
    /// The names of these options in notes and errors.
    pub names: OptionNames,
    /// How large the table may be.
    pub limits: Limits,
}

impl ReadOptions {
    /// Whether an option is set that only a table can have.
    pub fn is_for_table(&self) -> bool {
        *self != Self { encoding: self.encoding, names: self.names, limits: self.limits, ..Self::default() }
    }

    /// Decodes a file, which need not be a table.
    pub fn decode<R: Read>(&self, file: R) -> Utf8<R> {
        Utf8::with_option(file, self.names.encoding, self.encoding)
    }
}

/// The names under which the user knows the options. By default, the flags of the CLI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field names the option of the same name")]
pub struct OptionNames {
    pub encoding: &'static str,
    pub header_line: &'static str,
    pub skip_lines: &'static str,
    pub keep_totals: &'static str,
    pub nulls: &'static str,
    pub decimal: &'static str,
    pub dates: &'static str,
    pub utc_offset: &'static str,
    pub types: &'static str,
}

impl Default for OptionNames {
    fn default() -> Self {
        Self {
            encoding: "--encoding",
            header_line: "--header-line",
            skip_lines: "--skip-lines",
            keep_totals: "--keep-totals",
            nulls: "--null",
            decimal: "--decimal",
            dates: "--dates",
            utc_offset: "--utc-offset",
            types: "--type",
        }
    }
}

/// Bounds on the memory and time that a table takes besides its text. By default there are none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of cells in a row.
    pub columns: usize,
    /// The maximum length of a row, in bytes.
    pub row_bytes: usize,
    /// The maximum total size of all documents, in bytes. Each document repeats the names of the columns.
    pub json_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { columns: usize::MAX, row_bytes: usize::MAX, json_bytes: usize::MAX }
    }
}

/// A punctuation mark or the tab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Separator(pub(super) char);

impl FromStr for Separator {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "tab" | "\\t" | "\t" => Ok(Self('\t')),
            _ => text
                .parse()
                .ok()
                .filter(|char: &char| char.is_ascii_punctuation() && *char != '"')
                .map(Self)
                .ok_or("must be one punctuation mark, such as ';', or the word tab"),
        }
    }
}

/// An offset from UTC, as RFC 3339 writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UtcOffset(pub(super) String);

impl FromStr for UtcOffset {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        dates::offset(text).map(Self).ok_or("must be an offset like +01:00, or Z for UTC")
    }
}

/// The type of a column, written as `zip=string`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnType {
    pub(super) title: String,
    pub(super) kind: Type,
}

impl FromStr for ColumnType {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.rsplit_once('=')
            .and_then(|(title, name)| Some(Self { title: title.into(), kind: Type::named(&name.to_lowercase())? }))
            .ok_or("must be a column, =, and one of string, integer, number, boolean, date, datetime, object, array")
    }
}
