//! Options for what cannot always be detected from a CSV or TSV file: separator, encoding, formats and types.

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use meshstore_notation::csv::{ColumnType, DateOrder, DecimalMark, Encoding, ReadOptions, Separator, UtcOffset};

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Options for CSV and TSV")]
pub(crate) struct TableOptions {
    /// Character between cells, or `tab` [default: detected]
    #[arg(long, value_name = "CHARACTER")]
    separator: Option<Separator>,
    /// Encoding of the file, such as windows-1250 or shift_jis [default: UTF-8, UTF-16 or windows-1252, detected]
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// Line with the names of the columns; those above it are skipped [default: detected]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// Decimal mark of numbers [default: detected]
    #[arg(long, value_name = "MARK", value_parser = decimal_mark())]
    decimal: Option<DecimalMark>,
    /// How to read dates like 01/02/2026 [default: detected]
    #[arg(long, value_name = "ORDER", value_parser = date_order())]
    dates: Option<DateOrder>,
    /// Offset of times that have none, such as +01:00, or Z for UTC
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<UtcOffset>,
    /// Type of a column, as in a schema, such as zip=string; may be repeated [default: from the schema, or detected]
    #[arg(long = "type", value_name = "COLUMN=TYPE")]
    types: Vec<ColumnType>,
}

impl From<TableOptions> for ReadOptions {
    fn from(
        TableOptions { separator, encoding, header_line, decimal, dates, utc_offset, types }: TableOptions,
    ) -> Self {
        Self { separator, encoding, header_line, decimal, dates, utc_offset, types, ..Self::default() }
    }
}

pub(crate) fn decimal_mark() -> impl TypedValueParser<Value = DecimalMark> {
    PossibleValuesParser::new(["point", "comma"]).try_map(|name| name.parse::<DecimalMark>())
}

fn date_order() -> impl TypedValueParser<Value = DateOrder> {
    PossibleValuesParser::new(["day-first", "month-first"]).try_map(|name| name.parse::<DateOrder>())
}
