//! Finds rows of totals, which would count everything twice if they became documents.

use std::collections::BTreeSet;

use super::{
    dates, display_text,
    numbers::{self, DecimalMark},
    options::ReadOptions,
    records::Record,
    refused::RefusedLines,
    subtotals::{CONVINCING_SUM, Groups, Label, TOLERANCE, is_amount, means_total},
};

/// So many amounts rarely add up to the next by chance, as 1 and 2 do.
const CONVINCING_ADDENDS: usize = 3;

/// Errors: the table has rows of totals. `rows` includes the skipped rows, since a skipped subtotal still ends its group.
pub(super) fn refuse<'t, I: Iterator<Item = Record<'t>>>(
    rows: impl Fn() -> I,
    options: &ReadOptions,
) -> Result<(), String> {
    let skipped: BTreeSet<u64> = options.skip_lines.iter().copied().collect();
    let kept = || rows().filter(|row| !skipped.contains(&row.line));
    if kept().nth(1).is_none() {
        return Ok(());
    }
    let mut totals = labelled_totals(&rows);
    totals.retain(|line| !skipped.contains(line));
    totals.extend(kept().last().filter(has_label).map(|row| row.line));
    let sums = sums_at_ends(|| kept().filter(|row| !totals.contains(&row.line)));
    totals.extend(sums);
    let Some(first) = totals.first().and_then(|line| kept().find(|row| row.line == *line)) else { return Ok(()) };
    let last = kept().filter(|row| !may_be_footer(row)).last().map(|row| row.line).filter(|line| totals.contains(line));
    let footer: Vec<u64> = kept().map(|row| row.line).filter(|line| last.is_some_and(|last| *line > last)).collect();
    let left_out = if footer.is_empty() { "totals" } else { "totals and the footer" };
    totals.extend(footer);
    let lines: RefusedLines = totals.into_iter().collect();
    Err(format!(
        "line {}, which begins with {}, looks like a row of totals: {} to leave {left_out} out, or set {} if it is data",
        first.line,
        display_text(first.filled().next().unwrap_or_default()),
        lines.setting(options),
        options.names.keep_totals,
    ))
}

/// The lines with a label that the numbers above bear out, or with a plain label and only amounts.
fn labelled_totals<'t, I: Iterator<Item = Record<'t>>>(rows: &impl Fn() -> I) -> BTreeSet<u64> {
    let mut totals = BTreeSet::new();
    // Most tables have no label, and their numbers need not be parsed.
    if rows().all(|row| Label::of(&row).is_none()) {
        return totals;
    }
    let mut readings = [DecimalMark::Point, DecimalMark::Comma].map(Groups::new);
    let mut above: Option<Record<'t>> = None;
    for row in rows() {
        let proven = Label::of(&row)
            .zip(above.as_ref())
            .and_then(|(label, above)| readings.iter().filter_map(|groups| groups.level_of(&row, label, above)).min());
        let is_plain = has_label(&row) && has_amounts(&row, 0);
        if let Some(level) = proven.or(is_plain.then_some(0)) {
            readings.iter_mut().for_each(|groups| groups.close(level));
            totals.insert(row.line);
        } else {
            readings.iter_mut().for_each(|groups| groups.add(&row));
            above = Some(row);
        }
    }
    totals
}

/// The lines of the first row and of the last before any footer, if they have the sums of the others, whatever their label.
fn sums_at_ends<'t, I: Iterator<Item = Record<'t>>>(rows: impl Fn() -> I) -> Vec<u64> {
    let ends = rows().take(1).chain(rows().filter(|row| !may_be_footer(row)).last());
    ends.filter(|row| has_amounts(row, 1) && adds_up(row, &rows)).map(|row| row.line).collect()
}

/// Whether a row is like `Generated on,31.01.2026`: a text or two, and no amount.
fn may_be_footer(row: &Record) -> bool {
    row.filled().count() <= 2 && row.filled().all(|cell| !is_amount(cell) || dates::looks_local(cell))
}

fn has_label(row: &Record) -> bool {
    row.filled().next().is_some_and(means_total)
}

/// Whether a row has amounts, and at most `max_texts` other cells after its label.
fn has_amounts(row: &Record, max_texts: usize) -> bool {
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
