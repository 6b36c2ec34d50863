//! Recognises a row such as `East Total`, `Average` or `Max` by its label and by the numbers above it.
//!
//! The label alone proves nothing, since a firm may be named `Total Energies`. Running sums make the comparison one pass.

use super::{
    numbers::{self, DecimalMark},
    records::Record,
};
use crate::syntax::pattern;

/// A sum of this size is no coincidence, whatever the other columns have.
pub(super) const CONVINCING_SUM: f64 = 50.0;
/// The relative error of a sum of floats.
pub(super) const TOLERANCE: f64 = 1e-9;
/// Up to this, a whole sum may be a coincidence: the third of the row numbers is the sum of the first two.
const TRIVIAL_SUM: f64 = 3.0;
/// Rounding errors mostly cancel out, so a sum is allowed those of only so many addends.
const ROUNDED_ADDENDS: u32 = 10;
/// How deep groups may be nested.
const LEVELS: usize = 6;

pub(super) fn is_amount(cell: &str) -> bool {
    numbers::looks_numeric(cell) || numbers::looks_like_amount(cell)
}

/// Whether a text says "total" and nothing else but a year.
pub(super) fn means_total(text: &str) -> bool {
    let label = pattern!(concat!(
        r"(?i)^((grand |sub-?)?totals?|sum|(zwischen|gesamt)?summe|gesamt(ergebnis)?|insgesamt|total général|total general",
        r"|totale|totaal|suma|summa|razem|celkem|toplam|итого|всего|合计|合計|总计|総計|합계)( [0-9]{4})?:?$"
    ));
    label.is_match(text)
}

/// What a row says about its group.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Average,
    Minimum,
    Maximum,
    Count,
}

/// Where a label has its telling word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    Alone,
    Last,
    First,
    /// The row has only amounts, after an empty first cell.
    Absent,
}

/// A cell before the amounts of a row, with a word such as "total".
#[derive(Clone, Copy)]
pub(super) struct Label {
    aggregate: Aggregate,
    placement: Placement,
}

impl Label {
    pub(super) fn of(row: &Record) -> Option<Self> {
        if row.cells.first().is_some_and(|first| first.is_empty()) && row.filled().all(is_amount) {
            return Some(Self { aggregate: Aggregate::Sum, placement: Placement::Absent });
        }
        row.filled().take_while(|cell| !is_amount(cell)).find_map(|cell| {
            Self::of_word(cell, Placement::Alone)
                .or_else(|| Self::of_word(cell.rsplit_once(' ')?.1, Placement::Last))
                .or_else(|| Self::of_word(cell.split_once(' ')?.0, Placement::First))
        })
    }

    fn of_word(word: &str, placement: Placement) -> Option<Self> {
        let is_sum =
            means_total(word) || pattern!(r"(?i)^(ergebnis|sous-total|итог|小计|小計|汇总|集計)$").is_match(word);
        if is_sum {
            return Some(Self { aggregate: Aggregate::Sum, placement });
        }
        let average = pattern!(
            r"(?i)^(averages?|avg\.?|mean|durchschnitt|mittelwert|moyenne|promedio|m[eé]dia|gemiddelde|średnia|среднее|平均值?):?$"
        );
        let aggregate = if average.is_match(word) {
            Aggregate::Average
        } else if pattern!(r"(?i)^min(imum|\.)?:?$").is_match(word) {
            Aggregate::Minimum
        } else if pattern!(r"(?i)^max(imum|\.)?:?$").is_match(word) {
            Aggregate::Maximum
        } else if pattern!(r"(?i)^(count|anzahl):?$").is_match(word) {
            Aggregate::Count
        } else {
            return None;
        };
        Some(Self { aggregate, placement })
    }
}

/// The groups of rows that no total has closed yet, read with one decimal mark.
pub(super) struct Groups {
    mark: DecimalMark,
    /// For each level, from the innermost, the columns since the last total of that level or a higher one.
    levels: [Vec<Tally>; LEVELS],
}

impl Groups {
    pub(super) fn new(mark: DecimalMark) -> Self {
        Self { mark, levels: Default::default() }
    }

    /// Adds a row of data to the groups of all levels.
    pub(super) fn add(&mut self, row: &Record) {
        let amounts = self.amounts(row);
        for tallies in &mut self.levels {
            tallies.resize(tallies.len().max(amounts.len()), Tally::default());
            for (tally, amount) in tallies.iter_mut().zip(&amounts) {
                if let Some(amount) = amount {
                    tally.add(amount.value);
                }
            }
        }
    }

    /// Starts new groups at this level and within it.
    pub(super) fn close(&mut self, level: usize) {
        self.levels.iter_mut().take(level + 1).for_each(Vec::clear);
    }

    /// The level of the group that `row` sums up. `above` is the last row of data.
    pub(super) fn level_of(&self, row: &Record, label: Label, above: &Record) -> Option<usize> {
        let has_gap = row.cells.iter().zip(&above.cells).any(|(cell, upper)| cell.is_empty() && !upper.is_empty());
        let is_set_apart = has_gap || label.placement == Placement::Last;
        let amounts = self.amounts(row);
        let amount_count = row.filled().filter(|cell| is_amount(cell)).count();
        self.levels.iter().position(|tallies| {
            let matching: Vec<(&Tally, Amount)> = tallies
                .iter()
                .zip(&amounts)
                .filter_map(|(tally, amount)| Some((tally, (*amount)?)))
                .filter(|(tally, amount)| tally.gives(*amount, label))
                .collect();
            let all_match = matching.len() == amount_count;
            matching.into_iter().any(|(tally, amount)| {
                let is_unlikely = amount.has_fraction || amount.value.abs() > TRIVIAL_SUM;
                match label.aggregate {
                    // Without a label, a row that repeats the one above it is data.
                    _ if label.placement == Placement::Absent => tally.count > 1 && has_gap && all_match && is_unlikely,
                    // `Max` and `Min` are also given names, so every number must fit.
                    Aggregate::Minimum | Aggregate::Maximum => {
                        all_match && (has_gap || (tally.varies() && label.placement != Placement::First))
                    }
                    Aggregate::Count => all_match && (has_gap || label.placement != Placement::First),
                    _ if tally.count == 1 => is_set_apart && all_match,
                    Aggregate::Sum => amount.is_large() || two_of([is_set_apart, all_match, is_unlikely]),
                    Aggregate::Average => {
                        // Data often equals the average of a constant column, or of small whole numbers.
                        let is_precise = tally.varies() && (amount.has_fraction || amount.is_large());
                        two_of([is_set_apart || label.placement == Placement::Alone, all_match, is_precise])
                    }
                }
            })
        })
    }

    fn amounts(&self, row: &Record) -> Vec<Option<Amount>> {
        row.cells.iter().map(|cell| Amount::parse(cell, self.mark)).collect()
    }
}

/// Whether at least two signs are there. Any one of them may be chance.
fn two_of(signs: [bool; 3]) -> bool {
    signs.into_iter().filter(|sign| *sign).count() >= 2
}

/// The number in a cell, without its currency or unit.
#[derive(Clone, Copy)]
struct Amount {
    value: f64,
    has_fraction: bool,
    /// Half a unit of its last digit.
    rounding: f64,
}

impl Amount {
    fn parse(cell: &str, mark: DecimalMark) -> Option<Self> {
        let number = if numbers::looks_like_amount(cell) {
            let bare = cell.replace(['$', '€', '£', '¥', '%'], "");
            numbers::parse(bare.trim_end_matches(char::is_alphabetic).trim(), mark)?
        } else {
            numbers::parse(cell, mark)?
        };
        let fraction = number.split_once('.').map_or("", |(_, fraction)| fraction);
        let rounding = fraction.bytes().take_while(u8::is_ascii_digit).fold(0.5_f64, |rounding, _| rounding / 10.0);
        Some(Self { value: number.parse().ok()?, has_fraction: !fraction.is_empty(), rounding })
    }

    fn is_large(self) -> bool {
        self.value.abs() >= CONVINCING_SUM
    }
}

/// The numbers of one column in one group.
#[derive(Clone, Copy, Default)]
struct Tally {
    sum: f64,
    count: u32,
    minimum: Option<f64>,
    maximum: Option<f64>,
}

impl Tally {
    fn add(&mut self, value: f64) {
        self.minimum = Some(self.minimum.map_or(value, |minimum| minimum.min(value)));
        self.maximum = Some(self.maximum.map_or(value, |maximum| maximum.max(value)));
        self.sum += value;
        self.count = self.count.saturating_add(1);
    }

    /// Whether they are not all equal.
    fn varies(&self) -> bool {
        self.minimum != self.maximum
    }

    /// Whether they result in the `stated` amount. A spreadsheet calculates with more digits than it saves.
    fn gives(&self, stated: Amount, label: Label) -> bool {
        let is_near =
            |actual: f64, rounding: f64| (actual - stated.value).abs() <= rounding + stated.value.abs() * TOLERANCE;
        let may_be_rounded = stated.has_fraction || (stated.is_large() && label.placement == Placement::Last);
        let rounded_addends = if may_be_rounded { self.count.min(ROUNDED_ADDENDS) } else { 0 };
        match label.aggregate {
            _ if self.count == 0 => false,
            Aggregate::Sum => is_near(self.sum, stated.rounding * f64::from(rounded_addends)),
            Aggregate::Average => is_near(self.sum / f64::from(self.count), stated.rounding),
            Aggregate::Minimum => self.minimum == Some(stated.value),
            Aggregate::Maximum => self.maximum == Some(stated.value),
            Aggregate::Count => f64::from(self.count) == stated.value,
        }
    }
}
