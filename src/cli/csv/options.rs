//! The options that say what a table itself does not tell.

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;

use super::{
    column::Type,
    dates::{self, DateOrder},
    numbers::DecimalMark,
};

#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "Options for CSV and TSV")]
pub(crate) struct ReadOptions {
    /// Character between cells, or `tab` [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    pub(super) separator: Option<char>,
    /// Encoding of the file, such as windows-1250 or shift_jis [default: UTF-8, UTF-16 or windows-1252, detected]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// Line with the names of the columns; those above it are skipped [default: detected]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) header_line: Option<u64>,
    /// Decimal mark of numbers [default: detected]
    #[arg(long, value_name = "MARK")]
    pub(super) decimal: Option<DecimalMark>,
    /// How to read dates like 01/02/2026 [default: detected]
    #[arg(long, value_name = "ORDER")]
    pub(super) dates: Option<DateOrder>,
    /// Offset of times that have none, such as +01:00, or Z for UTC
    #[arg(long, value_name = "OFFSET", value_parser = utc_offset, allow_hyphen_values = true)]
    pub(super) utc_offset: Option<String>,
    /// Type of a column, as in a schema, such as zip=string; may be repeated [default: from the schema, or detected]
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = column_type)]
    pub(super) types: Vec<(String, Type)>,
}

fn separator(text: &str) -> Result<char, &'static str> {
    match text {
        "tab" | "\\t" | "\t" => Ok('\t'),
        _ => text
            .parse()
            .ok()
            .filter(|char: &char| char.is_ascii_punctuation() && *char != '"')
            .ok_or("must be one punctuation mark, such as ';', or the word tab"),
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("must be an encoding, such as utf-8, windows-1252, windows-1251, macintosh, shift_jis or gbk")
}

fn utc_offset(text: &str) -> Result<String, &'static str> {
    dates::offset(text).ok_or("must be an offset like +01:00, or Z for UTC")
}

fn column_type(text: &str) -> Result<(String, Type), &'static str> {
    text.rsplit_once('=')
        .and_then(|(column, name)| Some((column.to_owned(), Type::from_str(name, true).ok()?)))
        .ok_or("must be a column, =, and one of string, integer, number, boolean, date, datetime, object, array")
}
