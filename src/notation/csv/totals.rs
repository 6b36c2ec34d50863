//! Finds rows of totals, which would count everything twice if they became documents.

use super::{
    display_text,
    numbers::{self, DecimalMark},
    options::ReadOptions,
    records::Record,
    refused::RefusedLines,
};
use crate::syntax::pattern;

/// So many amounts rarely add up to the next by chance, as 1 and 2 do.
const CONVINCING_ADDENDS: usize = 3;
/// A sum of this size is no coincidence, whatever the other columns have.
const CONVINCING_SUM: f64 = 50.0;
/// The relative error of a sum of floats.
const TOLERANCE: f64 = 1e-9;

/// Errors: the table has rows of totals. `rows` iterates over its rows.
pub(super) fn refuse<'t, I: Iterator<Item = Record<'t>>>(
    rows: impl Fn() -> I,
    options: &ReadOptions,
) -> Result<(), String> {
    let mut totals = Vec::new();
    let mut remaining = rows().enumerate().peekable();
    while let Some((index, row)) = remaining.next() {
        let is_labelled = || has_label(&row) && has_amounts(&row, 0);
        let is_sum = || has_amounts(&row, 1) && adds_up(&row, &rows);
        let is_first = index == 0;
        let is_last = remaining.peek().is_none();
        let is_total = match (is_first, is_last) {
            (true, true) => false,
            (true, false) => is_labelled() || is_sum(),
            (false, false) => is_labelled(),
            (false, true) => has_label(&row) || is_sum(),
        };
        if is_total {
            totals.push(row);
        }
    }
    let Some(first) = totals.first() else { return Ok(()) };
    let lines: RefusedLines = totals.iter().map(|row| row.line).collect();
    Err(format!(
        "line {}, which begins with {}, looks like a row of totals: {} to leave totals out, or set {} if it is data",
        first.line,
        display_text(first.filled().next().unwrap_or_default()),
        lines.setting(options),
        options.names.keep_totals,
    ))
}

fn has_label(row: &Record) -> bool {
    let label = pattern!(concat!(
        r"(?i)^((grand |sub-?)?totals?|sum|(zwischen|gesamt)?summe|gesamt(ergebnis)?|insgesamt|total général|total general",
        r"|totale|totaal|suma|summa|razem|celkem|toplam|итого|всего|合计|合計|总计|総計|합계)( [0-9]{4})?:?$"
    ));
    row.filled().next().is_some_and(|first| label.is_match(first))
}

/// Whether a row has amounts, and at most `max_texts` other cells after its label.
fn has_amounts(row: &Record, max_texts: usize) -> bool {
    let is_amount = |cell: &str| numbers::looks_numeric(cell) || numbers::looks_like_amount(cell);
    row.filled().any(is_amount) && row.filled().skip(1).filter(|cell| !is_amount(cell)).count() <= max_texts
}

/// Whether each number of the row `total` is the sum of the rest of its column, or a large one is: others may be averages.
fn adds_up<'t, I: Iterator<Item = Record<'t>>>(total: &Record, rows: &impl Fn() -> I) -> bool {
    // Data rarely leaves the first column empty.
    let min_addends = if total.cells.first().is_some_and(|first| first.is_empty()) { 2 } else { CONVINCING_ADDENDS };
    [DecimalMark::Point, DecimalMark::Comma].into_iter().any(|mark| {
        let amount = |row: &Record, index: usize| numbers::parse(row.cells.get(index)?, mark)?.parse::<f64>().ok();
        let mut sums: Vec<Sum> = (0..total.cells.len())
            .filter_map(|index| Some(Sum { index, stated: amount(total, index)?, actual: 0.0, addends: 0 }))
            .collect();
        for row in rows().filter(|row| row.line != total.line) {
            for sum in &mut sums {
                if let Some(addend) = amount(&row, sum.index).filter(|addend| *addend != 0.0) {
                    sum.actual += addend;
                    sum.addends += 1;
                }
            }
        }
        let are_all_sums = sums.iter().all(Sum::is_as_stated);
        let mut matching = sums.iter().filter(|sum| sum.addends >= min_addends && sum.is_as_stated());
        matching.any(|sum| are_all_sums || sum.stated.abs() >= CONVINCING_SUM)
    })
}

/// The sum of the column at `index`.
struct Sum {
    index: usize,
    stated: f64,
    actual: f64,
    addends: usize,
}

impl Sum {
    fn is_as_stated(&self) -> bool {
        (self.actual - self.stated).abs() <= self.stated.abs() * TOLERANCE
    }
}
