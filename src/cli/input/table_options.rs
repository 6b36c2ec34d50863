//! Options for what cannot always be detected from a CSV or TSV file: separator, encoding, formats and types.

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use meshstore_api::model::text_file::Encoding;
use meshstore_notation::csv::{ColumnType, DateOrder, DecimalMark, ReadOptions, Separator, UtcOffset};

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Options for CSV and TSV")]
pub(crate) struct TableOptions {
    /// Character between cells, or `tab` [default: detected]
    #[arg(long, value_name = "CHARACTER")]
    separator: Option<Separator>,
    /// Encoding of the file, also of JSON, such as windows-1252 or shift_jis [default: UTF-8, or what a byte order mark says]
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// Line with the names of the columns; those above it are skipped [default: detected]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// Lines that are no data, such as units and totals
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    skip_lines: Vec<u64>,
    /// Import rows that look like totals or repeat the header
    #[arg(long)]
    keep_totals: bool,
    /// Cell that means null, such as n/a; may be repeated
    #[arg(long = "null", value_name = "TEXT", allow_hyphen_values = true)]
    nulls: Vec<String>,
    /// Decimal mark of numbers [default: detected]
    #[arg(long, value_name = "MARK", value_parser = decimal_mark())]
    decimal: Option<DecimalMark>,
    /// How to read dates like 01/02/2026 [default: detected]
    #[arg(long, value_name = "ORDER", value_parser = date_order())]
    dates: Option<DateOrder>,
    /// Offset of times that have none, such as +01:00, or Z for UTC
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<UtcOffset>,
    /// Type of a column, as in a schema, such as zip=string; may be repeated [default: as declared, as stored, or detected]
    #[arg(long = "type", value_name = "COLUMN=TYPE")]
    types: Vec<ColumnType>,
}

impl From<TableOptions> for ReadOptions {
    fn from(options: TableOptions) -> Self {
        Self {
            separator: options.separator,
            encoding: options.encoding,
            header_line: options.header_line,
            skip_lines: options.skip_lines,
            keep_totals: options.keep_totals,
            nulls: options.nulls.into(),
            decimal: options.decimal,
            dates: options.dates,
            utc_offset: options.utc_offset,
            types: options.types,
            ..Self::default()
        }
    }
}

pub(crate) fn decimal_mark() -> impl TypedValueParser<Value = DecimalMark> {
    PossibleValuesParser::new(["point", "comma"]).try_map(|name| name.parse::<DecimalMark>())
}

fn date_order() -> impl TypedValueParser<Value = DateOrder> {
    PossibleValuesParser::new(["day-first", "month-first"]).try_map(|name| name.parse::<DateOrder>())
}
