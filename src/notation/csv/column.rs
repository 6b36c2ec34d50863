//! The type of a column, and the values of its cells.
//!
//! A column without a declared type is text unless all its cells are numbers, booleans or JSON. So one `01234` keeps all
//! postal codes text, and one `13/02/2026` determines how the other dates are read.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use serde_json::Value;

use super::{
    dates::{self, DateOrder},
    display_text, escape,
    numbers::{self, DecimalMark},
    options::{OptionNames, ReadOptions},
    paths::{self, Step},
};
use crate::syntax::quote;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the types of schemas")]
pub enum Type {
    /// The type of each cell is inferred.
    Any,
    String,
    Integer,
    Number,
    Boolean,
    Date,
    Datetime,
    Object,
    Array,
}

impl Type {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "any" => Self::Any,
            "string" | "uuid" => Self::String,
            "integer" => Self::Integer,
            "number" | "decimal" => Self::Number,
            "boolean" => Self::Boolean,
            "date" => Self::Date,
            "datetime" => Self::Datetime,
            "object" => Self::Object,
            "array" => Self::Array,
            _ => return None,
        })
    }
}

/// The types of fields, by their paths. The elements of a list are at `tags[]`.
pub type Types = BTreeMap<String, Type>;

const TRUE: [&str; 7] = ["true", "t", "yes", "1", "wahr", "vrai", "verdadero"];
const FALSE: [&str; 7] = ["false", "f", "no", "0", "falsch", "faux", "falso"];

/// The types in the schema of a collection, where an empty `schema` means that there is none.
pub fn declared_types(schema: &str) -> Types {
    let schema: Value = serde_json::from_str(schema).unwrap_or_default();
    let declared = |rules: &Value| {
        let named = rules.get("type").and_then(Value::as_str).and_then(Type::named);
        let choices = rules.get("enum").and_then(Value::as_array);
        match named.unwrap_or(Type::Any) {
            Type::Any if choices.is_some_and(|choices| choices.iter().all(Value::is_string)) => Type::String,
            named => named,
        }
    };
    let mut types = Types::new();
    for (path, rules) in schema.get("fields").and_then(Value::as_object).into_iter().flatten() {
        types.insert(path.clone(), declared(rules));
        types.extend(rules.get("items").map(|items| (format!("{path}[]"), declared(items))));
    }
    types.insert("_id".into(), Type::String);
    types
}

/// A cell that is quoted as an example in a note or an error.
struct Example {
    line: u64,
    text: String,
}

/// The evidence in the cells of a column for a convention, such as the decimal mark.
struct Evidence<T> {
    /// The convention of the first cell that can be read in only one way.
    proven: Option<T>,
    /// The first cell that has two meanings.
    ambiguous: Option<Example>,
}

impl<T: Copy + PartialEq> Evidence<T> {
    fn new() -> Self {
        Self { proven: None, ambiguous: None }
    }

    /// Parses a cell with both conventions. Returns whether it is consistent with the earlier cells.
    fn observe_cell<V: PartialEq>(
        &mut self,
        line: u64,
        text: &str,
        choices: [T; 2],
        parse: fn(&str, T) -> Option<V>,
    ) -> bool {
        if let Some(proven) = self.proven {
            return parse(text, proven).is_some();
        }
        let [first, second] = choices;
        match choices.map(|choice| parse(text, choice)) {
            [None, None] => return false,
            [Some(_), None] => self.proven = Some(first),
            [None, Some(_)] => self.proven = Some(second),
            [one, other] if one != other && self.ambiguous.is_none() => {
                self.ambiguous = Some(Example { line, text: text.into() });
            }
            _ => {}
        }
        true
    }
}

pub(super) struct Column {
    /// The position of its cells in the rows.
    pub(super) index: usize,
    pub(super) name: String,
    pub(super) path: Vec<Step>,
    kind: Type,
    decimal: Evidence<DecimalMark>,
    dates: Evidence<DateOrder>,
    chosen_dates: Option<DateOrder>,
    utc_offset: Option<String>,
    names: OptionNames,
    /// How many cells are numbers, booleans or JSON.
    literals: usize,
    texts: usize,
    first_text: Option<Example>,
    first_doubtful_number: Option<Example>,
    first_python_literal: Option<Example>,
    first_with_comma: Option<Example>,
    /// Whether each number may also be a list of whole numbers.
    fits_lists: bool,
}

impl Column {
    pub(super) fn new(index: usize, name: String, path: Vec<Step>, kind: Type, options: &ReadOptions) -> Self {
        Self {
            index,
            path,
            name,
            kind,
            decimal: Evidence { proven: options.decimal, ..Evidence::new() },
            dates: Evidence { proven: options.dates, ..Evidence::new() },
            chosen_dates: options.dates,
            utc_offset: options.utc_offset.clone().map(|offset| offset.0),
            names: options.names,
            literals: 0,
            texts: 0,
            first_text: None,
            first_doubtful_number: None,
            first_python_literal: None,
            first_with_comma: None,
            fits_lists: true,
        }
    }

    /// Inspects a cell. All cells are inspected before any is converted.
    pub(super) fn observe(&mut self, line: u64, cell: &str) {
        let text = cell.trim();
        if matches!(text, "" | "null") || cell.starts_with('\'') {
            return;
        }
        match self.kind {
            Type::Integer | Type::Number => {
                self.observe_number(line, text);
            }
            Type::Date | Type::Datetime => {
                self.dates.observe_cell(
                    line,
                    text,
                    [DateOrder::DayFirst, DateOrder::MonthFirst],
                    dates::parse_detected,
                );
            }
            Type::Any => self.observe_untyped(line, text),
            _ => {}
        }
    }

    fn observe_number(&mut self, line: u64, text: &str) -> bool {
        self.decimal.observe_cell(line, text, [DecimalMark::Point, DecimalMark::Comma], numbers::parse)
    }

    fn observe_untyped(&mut self, line: u64, text: &str) {
        let example = || Example { line, text: text.into() };
        if let Some(json) = escape::literal(text) {
            self.literals += 1;
            if matches!(json, Cow::Owned(_)) {
                self.first_python_literal.get_or_insert_with(example);
            }
        } else if !numbers::looks_like_code(text) && self.observe_number(line, text) {
            self.literals += 1;
            self.fits_lists &= numbers::may_be_list(text);
            if text.contains(',') {
                self.first_with_comma.get_or_insert_with(example);
            }
            if self.first_doubtful_number.is_none() && numbers::has_doubtful_exponent(text) {
                self.first_doubtful_number = Some(example());
            }
        } else {
            self.texts += 1;
            self.first_text.get_or_insert_with(example);
        }
    }

    /// Decides the types and conventions of all columns. An ambiguous column gets the convention that the others agree on.
    pub(super) fn decide_all(columns: &mut [Self], separator: char, notes: &mut Vec<String>) -> Result<(), String> {
        let with_texts = columns.iter().filter(|column| column.texts > 0);
        let text_lists: HashSet<String> = with_texts.filter_map(|column| paths::element_name(&column.path)).collect();
        notes.extend(columns.iter_mut().filter_map(|column| column.decide_type(&text_lists)));
        let decimal = Self::common_decimal_mark(columns, separator, notes)?;
        let dates = unanimous(columns.iter().filter_map(|column| column.dates.proven));
        for column in columns {
            notes.extend(decimal.and_then(|mark| column.adopt_decimal_mark(mark, separator)));
            column.dates.proven = column.dates.proven.or(dates);
            notes.extend(column.assume_decimal_mark(separator)?);
            notes.extend(column.note_list_as_thousands(separator));
            if let Evidence { proven: None, ambiguous: Some(Example { line, text }) } = &column.dates {
                let option = column.names.dates;
                let reason = format!("may have the day or the month first: set {option} to day-first or month-first");
                return Err(column.describe(*line, text, &reason));
            }
        }
        Ok(())
    }

    /// Infers the type, and returns a note if another may be intended. `text_lists` names the lists that have text among their
    /// elements.
    fn decide_type(&mut self, text_lists: &HashSet<String>) -> Option<String> {
        if self.kind != Type::Any {
            return None;
        }
        let is_in_text_list = paths::element_name(&self.path).is_some_and(|list| text_lists.contains(&list));
        if self.texts == 0 && self.literals > 0 && is_in_text_list {
            self.make_text();
            let reason =
                format!("is text, like other elements of its list; a schema or {} sets the type", self.names.types);
            return Some(format!("the column {} {reason}", display_text(&self.name)));
        }
        if self.texts == 0 && self.literals > 0 {
            if let Some(example) = &self.first_python_literal {
                return Some(self.note_type(example, "is read as a list or dict of Python"));
            }
            let reason = "is read as a number, but may be a code or have lost digits";
            return Some(self.note_type(self.first_doubtful_number.as_ref()?, reason));
        }
        self.make_text();
        let example @ Example { text, .. } = self.first_text.as_ref()?;
        let reason = if self.literals >= self.texts {
            "makes the whole column text"
        } else if dates::looks_local(text) {
            "looks like a date, but stays text"
        } else if numbers::looks_like_amount(text) {
            "looks like an amount, but stays text"
        } else {
            return None;
        };
        Some(self.note_type(example, reason))
    }

    fn make_text(&mut self) {
        self.kind = Type::String;
        self.decimal = Evidence::new();
    }

    /// The first cell with a comma, if all numbers of the column could also be lists.
    fn possible_list(&self) -> Option<&Example> {
        self.first_with_comma.as_ref().filter(|_| self.kind == Type::Any && self.fits_lists)
    }

    /// The decimal mark that the columns agree on. Possible lists, like `22,80`, are weak evidence: unless the separator suggests
    /// decimal commas, they stay text next to decimal points, and never turn `2.500` into 2500.
    fn common_decimal_mark(
        columns: &mut [Self],
        separator: char,
        notes: &mut Vec<String>,
    ) -> Result<Option<DecimalMark>, String> {
        let is_weak = |column: &Self| column.has_decimal_commas() && column.possible_list().is_some();
        let strong = columns.iter().filter(|column| !is_weak(column)).filter_map(|column| column.decimal.proven);
        let strong: Vec<DecimalMark> = strong.collect();
        if separator != ';' && unanimous(strong.iter()) == Some(&DecimalMark::Point) {
            for column in columns.iter_mut().filter(|column| is_weak(column)) {
                let reason = "may be a list, and stays text, since other columns have decimal points";
                notes.extend(column.possible_list().map(|example| column.note_type(example, reason)));
                column.make_text();
            }
        }
        let common = unanimous(columns.iter().filter_map(|column| column.decimal.proven));
        let weak_column = columns.iter().find(|column| strong.is_empty() && is_weak(column));
        let Some(weak_column) = weak_column else { return Ok(common) };
        for column in columns.iter().filter(|column| column.decimal.proven.is_none()) {
            let Some(Example { line, text }) = column.decimal.ambiguous.as_ref() else { continue };
            let Some(thousands) = numbers::parse(text, DecimalMark::Comma).filter(|_| text.contains('.')) else {
                continue;
            };
            let option = column.names.decimal;
            let ambiguity = format!(
                "the commas in the column {} may be decimal marks or make lists",
                display_text(&weak_column.name)
            );
            if separator != ';' {
                let reason =
                    format!("may be a fraction or thousands, since {ambiguity}: set {option} to point or comma");
                return Err(column.describe(*line, text, &reason));
            }
            let reason = format!("is read as {thousands}, but {ambiguity}; {option} names the decimal mark");
            notes.push(column.describe(*line, text, &reason));
        }
        Ok(common)
    }

    /// Returns a note if `80,443` is read as 80443. With `;` as the separator, [`Self::adopt_decimal_mark`] has already
    /// added one.
    fn note_list_as_thousands(&self, separator: char) -> Option<String> {
        let example = self.possible_list().filter(|_| separator != ';' && !self.has_decimal_commas())?;
        let number = numbers::parse(&example.text, DecimalMark::Point)?;
        Some(self.note_type(example, &format!("is read as {number}, but may be a list")))
    }

    fn note_type(&self, Example { line, text }: &Example, reason: &str) -> String {
        self.describe(*line, text, &format!("{reason}; a schema or {} sets the type", self.names.types))
    }

    /// Adopts the decimal mark of the other columns, unless this one has its own. Returns a note if this resolves an
    /// ambiguous cell with a mark that is unusual for the separator, since a `1.2` in another column may be a section
    /// number. With `,` as the separator, the whole table gets a note instead.
    fn adopt_decimal_mark(&mut self, mark: DecimalMark, separator: char) -> Option<String> {
        if self.decimal.proven.is_some() {
            return None;
        }
        self.decimal.proven = Some(mark);
        let Example { line, text } = self.decimal.ambiguous.as_ref()?;
        let number = numbers::parse(text, mark)?;
        let is_unusual = (mark == DecimalMark::Comma) != (separator == ';');
        let reason =
            format!("is read as {number}, by the decimal mark of other columns; {} names another", self.names.decimal);
        (is_unusual && separator != ',').then(|| self.describe(*line, text, &reason))
    }

    /// Chooses the decimal mark if no cell determines it: `1,234` is a fraction if the separator is `;`, and `1.234` is
    /// a fraction with any other separator. Other ambiguous cells are an error.
    fn assume_decimal_mark(&mut self, separator: char) -> Result<Option<String>, String> {
        let Evidence { proven: None, ambiguous: Some(Example { line, text }) } = &self.decimal else { return Ok(None) };
        let option = self.names.decimal;
        let mark = if text.contains(',') { DecimalMark::Comma } else { DecimalMark::Point };
        if (mark == DecimalMark::Comma) != (separator == ';') || self.kind == Type::Integer {
            let reason = format!("may be a fraction or thousands: set {option} to point or comma");
            return Err(self.describe(*line, text, &reason));
        }
        let reason = format!("is read as a fraction, not as thousands; {option} names the decimal mark");
        let note = self.describe(*line, text, &reason);
        self.decimal.proven = Some(mark);
        Ok((separator != ',').then_some(note))
    }

    pub(super) fn has_decimal_commas(&self) -> bool {
        matches!(self.kind, Type::Any | Type::Number) && self.decimal.proven == Some(DecimalMark::Comma)
    }

    /// The JSON of a cell; `None` if it is empty.
    pub(super) fn value(&self, line: u64, cell: &str) -> Result<Option<String>, String> {
        let cell = escape::unmark_inside(cell);
        match cell.trim() {
            "" => Ok(None),
            "null" => Ok(Some("null".into())),
            _ => self.convert(&cell).map(Some).map_err(|reason| self.describe(line, &cell, &reason)),
        }
    }

    fn convert(&self, cell: &str) -> Result<String, String> {
        let text = escape::unmark(cell).trim();
        let number = || match self.decimal.proven.unwrap_or_default() {
            mark @ DecimalMark::Point => numbers::parse(text, mark).ok_or("is not a number like -1234.5"),
            mark @ DecimalMark::Comma => numbers::parse(text, mark).ok_or("is not a number like -1234,5"),
        };
        let datetime = || match self.chosen_dates {
            Some(order) => dates::parse(text, order),
            None => dates::parse_detected(text, self.dates.proven.unwrap_or(DateOrder::DayFirst)),
        };
        let json = |bracket: char| escape::literal(text).filter(|json| json.starts_with(bracket)).map(String::from);
        let converted = match self.kind {
            Type::Any => match cell.strip_prefix('\'') {
                Some(text) => Ok(quote(text)),
                None => escape::literal(text).map_or_else(number, |json| Ok(json.into())),
            },
            Type::String => Ok(quote(escape::object_id(cell).as_deref().unwrap_or(escape::unmark(cell)))),
            Type::Number => number(),
            Type::Integer => {
                number().ok().filter(|json| numbers::is_whole(json)).ok_or("is not a whole number with all its digits")
            }
            Type::Boolean => match text.to_lowercase().as_str() {
                word if TRUE.contains(&word) => Ok("true".into()),
                word if FALSE.contains(&word) => Ok("false".into()),
                _ => Err("is neither true nor false"),
            },
            Type::Date => {
                let day = datetime().filter(|datetime| datetime.time == dates::MIDNIGHT);
                Ok(quote(&day.ok_or("is not a date like 2026-01-31")?.date))
            }
            Type::Datetime => {
                let datetime = datetime().ok_or("is not a time like 2026-01-31 12:00:00")?;
                let offset = datetime.offset.as_ref().or(self.utc_offset.as_ref()).ok_or_else(|| {
                    format!("has no time zone: set {} to an offset like +01:00, or to Z for UTC", self.names.utc_offset)
                })?;
                Ok(format!("\"{}T{}{offset}\"", datetime.date, datetime.time))
            }
            Type::Object => json('{').ok_or("is not a JSON object"),
            Type::Array => json('[').ok_or("is not a JSON list like [\"a\", \"b\"]"),
        };
        Ok(converted?)
    }

    pub(super) fn describe(&self, line: u64, cell: &str, reason: &str) -> String {
        format!("line {line}, column {}: {} {reason}", display_text(&self.name), display_text(cell))
    }
}

fn unanimous<T: PartialEq>(mut votes: impl Iterator<Item = T>) -> Option<T> {
    votes.next().filter(|first| votes.all(|vote| vote == *first))
}
