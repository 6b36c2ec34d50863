//! The options for what cannot be inferred from a table itself. Each is parsed from the text that a user gives.

use std::str::FromStr;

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
    /// The encoding of the file.
    pub encoding: Option<Encoding>,
    /// The line with the names of the columns, from 1.
    pub header_line: Option<u64>,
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

/// The names under which the user knows the options. By default, the flags of the CLI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field names the option of the same name")]
pub struct OptionNames {
    pub encoding: &'static str,
    pub header_line: &'static str,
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

/// An encoding of the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(pub(super) &'static encoding_rs::Encoding);

impl FromStr for Encoding {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        encoding_rs::Encoding::for_label_no_replacement(name.as_bytes())
            .map(Self)
            .ok_or("must be an encoding, such as utf-8, windows-1252, windows-1251, macintosh, shift_jis or gbk")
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
