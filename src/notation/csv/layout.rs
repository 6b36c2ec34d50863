//! Recognises a table, and finds its separator and its header, from its first rows.

use std::path::Path;

use meshstore_api::model::{file_kind::FileKind, text_file};

use super::{
    display_text, numbers,
    options::{Limits, ReadOptions},
    records::{Position, Record, Records},
};
use crate::syntax::{group, pattern};

/// The candidate separators. If two fit equally well, the later one wins, since it is rarer within cells.
pub(super) const SEPARATORS: [char; 4] = ['|', ',', ';', '\t'];
const SAMPLE_ROWS: usize = 50;

/// Distinguishes a table from JSON, by the name and the beginning of a file. Errors: the file is of another kind, such
/// as a workbook.
pub fn is_table(path: &str, head: &[u8], has_table_options: bool) -> Result<bool, String> {
    refuse_workbook(head)?;
    let text = text_file::beginning(head);
    if text.trim().is_empty() || text.trim_start().trim_start_matches('[').trim_start().starts_with('{') {
        return Ok(false);
    }
    let extension = Path::new(path).extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_own_export = pattern!(r"^_id[,;\t\r\n]").is_match(&text);
    if has_table_options || ["csv", "tsv"].contains(&extension.as_str()) || is_own_export {
        return Ok(true);
    }
    let has_json = text.lines().any(|line| line.trim_start().starts_with(['{', '[']));
    match FileKind::Documents.mistaken(&text) {
        Some(reason) if !text.starts_with("sep=") => Err(reason),
        _ => Ok(!has_json && looks_like_table(&text)),
    }
}

/// Refuses the files of Excel, LibreOffice and Numbers, by their first bytes.
fn refuse_workbook(head: &[u8]) -> Result<(), String> {
    if head.starts_with(b"PK\x03\x04") || head.starts_with(b"\xd0\xcf\x11\xe0") {
        let advice = "in the spreadsheet, choose File > Save As (or Export, or Download) and the format CSV UTF-8";
        return Err(format!("is a workbook or another archive, not text: {advice}"));
    }
    Ok(())
}

/// Whether most of the first rows have the same number of cells, and more than one.
fn looks_like_table(beginning: &str) -> bool {
    let limits = Limits::default();
    let rows = sample(beginning, separator(beginning, limits), limits);
    let regular = regular_rows(&rows);
    regular >= 2 && regular * 2 >= rows.len()
}

pub(super) fn separator(text: &str, limits: Limits) -> char {
    declared_separator(text).unwrap_or_else(|| {
        let regular = |separator: &char| regular_rows(&sample(text, *separator, limits));
        SEPARATORS.into_iter().max_by_key(regular).filter(|separator| regular(separator) > 0).unwrap_or(',')
    })
}

/// The separator that is declared in the first line, as in Excel's `sep=;`.
fn declared_separator(text: &str) -> Option<char> {
    group(&pattern!(r"^sep=([,;|\t])[\r\n]").captures(text)?, 1).parse().ok()
}

fn sample(text: &str, separator: char, limits: Limits) -> Vec<Record<'_>> {
    Records::new(text, separator, Position::START, limits).map_while(Result::ok).take(SAMPLE_ROWS).collect()
}

/// The largest number of rows with the same number of cells, ignoring rows with a single cell.
fn regular_rows(rows: &[Record]) -> usize {
    rows.iter().filter(|row| row.cells.len() > 1).map(|row| count_similar(rows, row)).max().unwrap_or(0)
}

fn count_similar(rows: &[Record], row: &Record) -> usize {
    rows.iter().filter(|other| other.cells.len() == row.cells.len()).count()
}

pub(super) fn header<'t>(
    text: &'t str,
    separator: char,
    options: &ReadOptions,
    notes: &mut Vec<String>,
) -> Result<Record<'t>, String> {
    let mut records = Records::new(text, separator, Position::START, options.limits);
    let option = options.names.header_line;
    if let Some(line) = options.header_line {
        let found = records.find(|record| record.as_ref().map_or(true, |record| record.line == line));
        return found.ok_or_else(|| format!("no row begins in line {line}, where the header should be"))?;
    }
    let separator_lines = usize::from(declared_separator(text).is_some());
    let rows: Vec<Record> = records.skip(separator_lines).take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let titles = if is_series(&rows) { 0 } else { count_title_rows(&rows) };
    let rival = rows.split_at_checked(titles).and_then(|(above, table)| possible_header(above, table));
    let header = rows.into_iter().nth(titles).ok_or("is empty")?;
    let line = header.line;
    if let Some(number) = header.filled().find(|cell| numbers::looks_numeric(cell)) {
        return Err(format!(
            "line {line} has the number {}, so it may not be the header: add a row with the names of the columns, or \
             name its line with {option}",
            display_text(number)
        ));
    }
    if let Some(rival) = rival {
        return Err(format!(
            "line {rival} may be a title, or a header with fewer names than line {line} has cells: set {option} to {line} \
             or to {rival}"
        ));
    }
    if titles > 0 {
        notes.push(format!("line {line} is taken as the header, and all above it is skipped; {option} names another"));
    }
    Ok(header)
}

/// Whether the rows are one column with its unnamed index, as pandas writes it. Such a header has only one non-empty
/// cell, and would otherwise be mistaken for a title row.
fn is_series(rows: &[Record]) -> bool {
    let [header, first, ..] = rows else { return false };
    matches!(header.cells.as_slice(), [index, _] if index.is_empty())
        && first.cells.len() == 2
        && first.filled().any(numbers::looks_numeric)
}

/// The number of title rows above the header: those that are much narrower than the table, or narrower and set apart from it.
fn count_title_rows(rows: &[Record]) -> usize {
    let width = |row: &Record| row.filled().count();
    let widest = rows.iter().filter(|row| count_similar(rows, row) > 1).map(width).max().unwrap_or(0);
    let narrower = rows.iter().take_while(|row| width(row) < widest).count();
    match rows.get(..=narrower) {
        Some([.., above, header]) if header.line > above.end.line && width(above) <= 2 => narrower,
        _ => rows.iter().take_while(|row| width(row) * 2 <= widest).count(),
    }
}

/// The line of a narrow row `above` the table that may be its header, so that the first row of `table` would be data.
fn possible_header(above: &[Record], table: &[Record]) -> Option<u64> {
    let (header, data) = table.split_first()?;
    // In a double-spaced file, an empty line sets nothing apart.
    let is_double_spaced = data.first().is_some_and(|first| first.line > header.end.line);
    let mut rival = None;
    let mut line_below = header.line;
    for row in above.iter().rev() {
        if line_below > row.end.line && !is_double_spaced {
            break;
        }
        if !is_title(row, header, data) {
            rival = Some(row.line);
        }
        line_below = row.line;
    }
    rival
}

/// Whether a narrow row directly above the supposed `header` is evidently not the header itself.
fn is_title(row: &Record, header: &Record, data: &[Record]) -> bool {
    let is_comment = row.filled().next().is_some_and(|first| first.starts_with("# "));
    let has_one_text = row.filled().count() == 1;
    // A spreadsheet pads a title to the width of the table. But one name out of two is as likely a header with a gap.
    let indent = |row: &Record| row.cells.iter().take_while(|cell| cell.is_empty()).count();
    let is_padded = row.cells.len() == header.cells.len() && indent(row) == indent(header);
    let is_spreadsheet_title = has_one_text && is_padded && header.filled().count() > 2;
    // A text above a column of numbers is its name, unless the row has a name for it, too.
    let header_names_numbers = (0..header.cells.len()).any(|index| {
        let mut column = data.iter().filter_map(|below| filled_cell(below, index)).peekable();
        filled_cell(header, index).is_some()
            && (has_one_text || filled_cell(row, index).is_none())
            && column.peek().is_some()
            && column.all(|cell| numbers::looks_numeric(cell) || numbers::looks_like_amount(cell))
    });
    is_comment || is_spreadsheet_title || header_names_numbers
}

fn filled_cell<'r>(row: &'r Record, index: usize) -> Option<&'r str> {
    let cell: &str = row.cells.get(index)?;
    (!cell.is_empty()).then_some(cell)
}
