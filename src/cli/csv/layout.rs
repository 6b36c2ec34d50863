//! Finds the separator and the header of a table, from its first rows.

use super::{
    numbers,
    options::ReadOptions,
    records::{Position, Record, Records},
    shown,
};
use crate::syntax::{group, pattern};

/// Of two that fit equally well the later one is taken, since it is rarer within cells.
pub(super) const SEPARATORS: [char; 4] = ['|', ',', ';', '\t'];
const SAMPLE_ROWS: usize = 50;

/// Whether most of the first rows have the same number of cells, and more than one.
pub(crate) fn looks_like_table(text: &str) -> bool {
    let separator = separator(text);
    let regular = regular_rows(text, separator);
    regular >= 2 && regular * 2 >= sample(text, separator).len()
}

pub(super) fn separator(text: &str) -> char {
    announced_separator(text).unwrap_or_else(|| {
        let best = SEPARATORS.into_iter().max_by_key(|separator| regular_rows(text, *separator));
        best.filter(|separator| regular_rows(text, *separator) > 0).unwrap_or(',')
    })
}

/// Excel's first line `sep=;`.
fn announced_separator(text: &str) -> Option<char> {
    group(&pattern!(r"^sep=([,;|\t])[\r\n]").captures(text)?, 1).parse().ok()
}

fn sample(text: &str, separator: char) -> Vec<Record<'_>> {
    Records::new(text, separator, Position::START).map_while(Result::ok).take(SAMPLE_ROWS).collect()
}

/// The largest number of rows that this separator cuts into equally many cells.
fn regular_rows(text: &str, separator: char) -> usize {
    let rows = sample(text, separator);
    rows.iter().filter(|row| row.cells.len() > 1).map(|row| count_alike(&rows, row)).max().unwrap_or(0)
}

fn count_alike(rows: &[Record], row: &Record) -> usize {
    rows.iter().filter(|other| other.cells.len() == row.cells.len()).count()
}

pub(super) fn header<'t>(
    text: &'t str,
    separator: char,
    options: &ReadOptions,
    notes: &mut Vec<String>,
) -> Result<Record<'t>, String> {
    let mut records = Records::new(text, separator, Position::START);
    if let Some(line) = options.header_line {
        let found = records.find(|record| record.as_ref().map_or(true, |record| record.line == line));
        return found.ok_or_else(|| format!("no row begins in line {line}, where the header should be"))?;
    }
    let announcements = usize::from(announced_separator(text).is_some());
    let rows: Vec<Record> = records.skip(announcements).take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let titles = count_titles(&rows);
    let header = rows.into_iter().nth(titles).ok_or("is empty")?;
    let line = header.line;
    if let Some(number) = header.filled().find(|cell| numbers::looks_numeric(cell)) {
        return Err(format!(
            "line {line} has the number {}, so it may not be the header: add a row with the names of the columns, or \
             name its line with --header-line",
            shown(number)
        ));
    }
    if titles > 0 {
        notes.push(format!(
            "line {line} is taken as the header, and all above it is skipped; --header-line names another"
        ));
    }
    Ok(header)
}

/// How many rows stand above the header: those that are much narrower than the table, or narrower and set apart from it.
fn count_titles(rows: &[Record]) -> usize {
    let width = |row: &Record| row.filled().count();
    let widest = rows.iter().filter(|row| count_alike(rows, row) > 1).map(width).max().unwrap_or(0);
    let narrower = rows.iter().take_while(|row| width(row) < widest).count();
    match rows.get(..=narrower) {
        Some([.., above, header]) if header.line > above.end.line && width(above) <= 2 => narrower,
        _ => rows.iter().take_while(|row| width(row) * 2 <= widest).count(),
    }
}
