//! The type of a column, and the values of its cells.
//!
//! A column without a declared type keeps the type that its field has in the stored documents. Otherwise its cells decide: it is
//! text unless all are numbers, booleans or JSON, and one `13/02/2026` determines how the other dates are read. A few odd cells
//! among numbers decide nothing, and are refused.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use serde_json::Value;

use super::{
    dates::{self, DateOrder},
    display_text, escape,
    numbers::{self, DecimalMark},
    options::{OptionNames, ReadOptions},
    paths::{self, Step},
    refused::RefusedLines,
    stored::{FieldPath, Parent, StoredType, StoredTypes},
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
    /// Its field, unless the schema declares that.
    pub(super) undeclared_field: Option<FieldPath>,
    /// The objects and lists that its field is in, unless the schema declares them.
    pub(super) undeclared_parents: Vec<Parent>,
    /// Why it can have no value: a parent is stored with another type.
    parent_conflict: Option<String>,
    kind: Type,
    /// The type that its values must keep.
    stored: Option<StoredType>,
    decimal: Evidence<DecimalMark>,
    dates: Evidence<DateOrder>,
    chosen_dates: Option<DateOrder>,
    utc_offset: Option<String>,
    nulls: Arc<[String]>,
    names: OptionNames,
    is_empty: bool,
    /// Whether a cell is neither empty nor null.
    has_values: bool,
    /// Whether a cell begins with an apostrophe.
    has_marks: bool,
    /// How many cells are numbers, booleans or JSON.
    literals: usize,
    literal_type: Option<StoredType>,
    first_text: Option<Example>,
    text_lines: RefusedLines,
    /// The first value that is not written like a stored date.
    first_non_date: Option<Example>,
    non_date_lines: RefusedLines,
    /// How many cells are another text than the first. So a repeated `n/a` does not make a column look like text.
    other_texts: usize,
    /// The length of the first cell.
    width: Option<usize>,
    /// Whether all cells are equally many digits, like postal codes.
    fits_codes: bool,
    first_doubtful_number: Option<Example>,
    first_python_literal: Option<Example>,
    first_with_comma: Option<Example>,
    /// Whether each number may also be a list of whole numbers, and the user has not named the decimal mark.
    fits_lists: bool,
    /// Whether a number has more than three characters and no comma, like `8080`.
    has_ungrouped_number: bool,
}

impl Column {
    pub(super) fn new(
        index: usize,
        name: String,
        path: Vec<Step>,
        kind: Type,
        undeclared_field: Option<FieldPath>,
        undeclared_parents: Vec<Parent>,
        options: &ReadOptions,
    ) -> Self {
        Self {
            index,
            path,
            name,
            undeclared_field,
            undeclared_parents,
            parent_conflict: None,
            kind,
            stored: None,
            decimal: Evidence { proven: options.decimal, ..Evidence::new() },
            dates: Evidence { proven: options.dates, ..Evidence::new() },
            chosen_dates: options.dates,
            utc_offset: options.utc_offset.clone().map(|offset| offset.0),
            nulls: options.nulls.clone(),
            names: options.names,
            is_empty: true,
            has_values: false,
            has_marks: false,
            literals: 0,
            literal_type: None,
            first_text: None,
            text_lines: RefusedLines::default(),
            first_non_date: None,
            non_date_lines: RefusedLines::default(),
            other_texts: 0,
            width: None,
            fits_codes: true,
            first_doubtful_number: None,
            first_python_literal: None,
            first_with_comma: None,
            fits_lists: options.decimal.is_none(),
            has_ungrouped_number: false,
        }
    }

    fn is_null(&self, text: &str) -> bool {
        text == "null" || self.nulls.iter().any(|null| null == text)
    }

    /// Inspects a cell. All cells are inspected before any is converted.
    pub(super) fn observe(&mut self, line: u64, cell: &str) {
        let text = cell.trim();
        self.is_empty &= text.is_empty();
        if text.is_empty() || self.is_null(text) {
            return;
        }
        self.has_values = true;
        if !dates::looks_standard(text) {
            self.first_non_date.get_or_insert_with(|| Example { line, text: text.into() });
            self.non_date_lines.add(line);
        }
        if cell.starts_with('\'') {
            self.has_marks = true;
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
        let width = *self.width.get_or_insert(text.len());
        self.fits_codes &= text.len() == width && text.bytes().all(|byte| byte.is_ascii_digit());
        if let Some(json) = escape::literal(text) {
            self.count_literal(&json);
            if matches!(json, Cow::Owned(_)) {
                self.first_python_literal.get_or_insert_with(example);
            }
        } else if !numbers::looks_like_code(text) && self.observe_number(line, text) {
            self.count_literal(text);
            self.fits_lists &= numbers::may_be_list(text);
            if text.contains(',') {
                self.first_with_comma.get_or_insert_with(example);
            } else if text.len() > 3 {
                self.has_ungrouped_number = true;
            }
            if self.first_doubtful_number.is_none() && numbers::has_doubtful_exponent(text) {
                self.first_doubtful_number = Some(example());
            }
        } else {
            self.text_lines.add(line);
            if self.first_text.get_or_insert_with(example).text != text {
                self.other_texts += 1;
            }
        }
    }

    fn count_literal(&mut self, text: &str) {
        self.literals += 1;
        self.literal_type = self.literal_type.into_iter().chain(StoredType::of(text)).reduce(StoredType::and);
    }

    /// Decides the types and conventions of all columns. An ambiguous column gets the convention that the others agree on.
    /// `usual_mark` is the decimal mark that the separator suggests.
    pub(super) fn decide_all(
        columns: &mut [Self],
        usual_mark: Option<DecimalMark>,
        stored: &StoredTypes,
        options: &ReadOptions,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        let with_texts = columns.iter().filter(|column| column.first_text.is_some());
        let text_lists: HashSet<String> = with_texts.filter_map(|column| paths::element_name(&column.path)).collect();
        for column in columns.iter_mut() {
            column.parent_conflict =
                column.undeclared_parents.iter().find_map(|parent| parent_conflict(parent, stored));
            let stored = column.undeclared_field.as_ref().and_then(|field| stored.get(&field.name));
            column.stored = stored.copied().filter(|stored| *stored != StoredType::Mixed);
            notes.extend(column.decide_type(&text_lists, options)?);
        }
        let decimal = Self::common_decimal_mark(columns, usual_mark)?;
        let dates = unanimous(columns.iter().filter_map(|column| column.dates.proven));
        for column in columns {
            column.decide_decimal_mark(decimal, usual_mark)?;
            notes.extend(column.check_thousands()?);
            column.dates.proven = column.dates.proven.or(dates);
            if let Evidence { proven: None, ambiguous: Some(Example { line, text }) } = &column.dates {
                let option = column.names.dates;
                let reason = format!("may have the day or the month first: set {option} to day-first or month-first");
                return Err(column.describe(*line, text, &reason));
            }
        }
        Ok(())
    }

    /// Infers the type, and returns a note if that is not obvious. `text_lists` names the lists that have text among their
    /// elements. Errors: the type is in doubt.
    fn decide_type(&mut self, text_lists: &HashSet<String>, options: &ReadOptions) -> Result<Option<String>, String> {
        if self.is_empty {
            self.make_text();
            return Ok(Some(format!(
                "the column {} is empty, so no document gets its field",
                display_text(&self.name)
            )));
        }
        if self.kind != Type::Any {
            return Ok(None);
        }
        self.refuse_non_date(options)?;
        let has_only_literals = self.first_text.is_none() && self.literals > 0;
        // Among literals, apostrophes show that an export has mixed types on purpose.
        if matches!(self.stored, Some(StoredType::String | StoredType::Date)) && !(has_only_literals && self.has_marks)
        {
            self.make_text();
            return Ok(self.note_text());
        }
        if !has_only_literals {
            self.refuse_odd_text().map_err(|error| self.text_lines.extend_error(error, options))?;
            self.make_text();
            return Ok(self.note_text());
        }
        if self.stored.is_none() && paths::element_name(&self.path).is_some_and(|list| text_lists.contains(&list)) {
            self.make_text();
            let reason =
                format!("is text, like other elements of its list; a schema or {} sets the type", self.names.types);
            return Ok(Some(format!("the column {} {reason}", display_text(&self.name))));
        }
        if let Some(example) = &self.first_doubtful_number {
            return Err(self.ask_for_type(example, "may be a number, or a code that is written like one"));
        }
        let python_literal = self.first_python_literal.as_ref();
        Ok(python_literal.map(|example| self.note_type(example, "is read as a list or dict of Python")))
    }

    /// Errors: the field holds dates, which filters could not compare with these.
    fn refuse_non_date(&self, options: &ReadOptions) -> Result<(), String> {
        let (Some(Example { line, text }), Some(StoredType::Date)) = (&self.first_non_date, self.stored) else {
            return Ok(());
        };
        let OptionNames { skip_lines, nulls, types, .. } = self.names;
        let refusal =
            |advice: &str| self.describe(*line, text, &format!("is not written like the stored dates: {advice}"));
        if dates::looks_local(text) || dates::parse(text, DateOrder::DayFirst).is_some() {
            return Err(refusal(&format!("choose date or datetime for the column with {types}")));
        }
        let error = refusal(&format!(
            "write it like 2026-01-31, or add it to {nulls} if it means no value, or its line to {skip_lines}; or choose \
             string for the column with {types}"
        ));
        Err(self.non_date_lines.extend_error(error, options))
    }

    /// Errors: a text would change the type of a stored field, or of a column that mostly has literals.
    fn refuse_odd_text(&self) -> Result<(), String> {
        let Some(Example { line, text }) = &self.first_text else { return Ok(()) };
        let OptionNames { skip_lines, nulls, types, .. } = self.names;
        let no_value = format!(
            "add it to {nulls} if it means no value, or its line to {skip_lines} if that is no data, such as units"
        );
        let reason = match (self.stored, self.literal_type) {
            (Some(stored), _) => format!("{}; or {no_value}", changes_stored_type(stored)),
            (None, Some(others)) if self.literals > self.other_texts && !self.fits_codes => format!(
                "is text among {}: {no_value}; or choose the column's type, such as string, with {types}",
                others.plural()
            ),
            _ => return Ok(()),
        };
        Err(self.describe(*line, text, &reason))
    }

    /// A note if a column of text looks like something else.
    fn note_text(&self) -> Option<String> {
        let example @ Example { text, .. } = self.first_text.as_ref()?;
        let reason = if self.fits_codes && self.literals > 0 {
            "is a code, so the whole column is text"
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

    /// The types that it gives to undeclared fields, by their names.
    pub(super) fn new_types(&self) -> impl Iterator<Item = (&String, StoredType)> {
        let parents: &[Parent] = if self.is_empty { &[] } else { &self.undeclared_parents };
        let own = self.undeclared_field.as_ref().map(|field| &field.name).zip(self.stored_type());
        parents.iter().map(|parent| (&parent.field.name, parent.kind)).chain(own)
    }

    /// The type that its field gets; `None` if no cell shows one.
    fn stored_type(&self) -> Option<StoredType> {
        match self.kind {
            _ if !self.has_values => None,
            Type::Any if self.has_marks => Some(StoredType::Mixed),
            Type::Any => self.literal_type,
            Type::String if self.first_non_date.is_none() => Some(StoredType::Date),
            Type::String => Some(StoredType::String),
            Type::Date | Type::Datetime => Some(StoredType::Date),
            Type::Integer | Type::Number => Some(StoredType::Number),
            Type::Boolean => Some(StoredType::Boolean),
            Type::Object => Some(StoredType::Object),
            Type::Array => Some(StoredType::List),
        }
    }

    /// The first cell with a comma, if all numbers of the column could also be lists. An export would have marked those as text.
    fn possible_list(&self) -> Option<&Example> {
        let is_untyped = self.kind == Type::Any && self.stored.is_none() && !self.has_marks;
        self.first_with_comma.as_ref().filter(|_| is_untyped && self.fits_lists)
    }

    /// The decimal mark that the columns agree on. Unless the separator suggests decimal commas, possible lists like `22,80` are weak
    /// evidence, which settles no other column.
    /// Errors: they may well be lists, since the separator or the other columns suggest decimal points.
    fn common_decimal_mark(columns: &[Self], usual_mark: Option<DecimalMark>) -> Result<Option<DecimalMark>, String> {
        let is_weak = |column: &&Self| {
            usual_mark != Some(DecimalMark::Comma)
                && column.decimal.proven == Some(DecimalMark::Comma)
                && column.possible_list().is_some()
        };
        let strong =
            unanimous(columns.iter().filter(|column| !is_weak(column)).filter_map(|column| column.decimal.proven));
        if strong.or(usual_mark) == Some(DecimalMark::Point)
            && let Some(column) = columns.iter().find(is_weak)
            && let Some(example) = column.possible_list()
        {
            return Err(column.ask_for_type(example, "may be a number with a decimal comma, or a list"));
        }
        Ok(strong)
    }

    /// Chooses the decimal mark if no cell determines it: the `common` one of the other columns, or else the usual one.
    /// Errors: a cell like `1.234` stays ambiguous. It is read as thousands only if other columns show that, and the separator
    /// does not contradict them.
    fn decide_decimal_mark(&mut self, common: Option<DecimalMark>, usual: Option<DecimalMark>) -> Result<(), String> {
        if self.decimal.proven.is_some() {
            return Ok(());
        }
        self.decimal.proven = common.or(usual);
        let Some(Example { line, text }) = &self.decimal.ambiguous else { return Ok(()) };
        let as_fraction = Some(if text.contains(',') { DecimalMark::Comma } else { DecimalMark::Point });
        let is_settled = match common {
            Some(_) => common == as_fraction || usual != as_fraction,
            None => usual == as_fraction && self.kind != Type::Integer,
        };
        if is_settled {
            return Ok(());
        }
        let reason = format!("may be a fraction or thousands: set {} to point or comma", self.names.decimal);
        Err(self.describe(*line, text, &reason))
    }

    /// Returns a note if `80,443` is read as 80443, which is how spreadsheets write that number.
    /// Errors: the column also has a number like `8080`. A spreadsheet would have grouped both, so these may be lists.
    fn check_thousands(&self) -> Result<Option<String>, String> {
        let has_decimal_point = self.decimal.proven == Some(DecimalMark::Point);
        let Some(example) = self.possible_list().filter(|_| has_decimal_point) else { return Ok(None) };
        if self.has_ungrouped_number {
            return Err(self.ask_for_type(example, "may be a list, since other numbers have no thousands separator"));
        }
        let number = numbers::parse(&example.text, DecimalMark::Point);
        Ok(number.map(|number| self.note_type(example, &format!("is read as {number}"))))
    }

    fn note_type(&self, Example { line, text }: &Example, reason: &str) -> String {
        self.describe(*line, text, &format!("{reason}; a schema or {} sets the type", self.names.types))
    }

    fn ask_for_type(&self, Example { line, text }: &Example, reason: &str) -> String {
        self.describe(
            *line,
            text,
            &format!("{reason}: choose number or string for the column with {}", self.names.types),
        )
    }

    /// The JSON of a cell; `None` if it is empty.
    pub(super) fn value(&self, line: u64, cell: &str) -> Result<Option<String>, String> {
        let cell = escape::unmark_inside(cell);
        let json = match cell.trim() {
            "" => return Ok(None),
            text if self.is_null(text) => "null".into(),
            _ => self.convert(&cell).map_err(|reason| self.describe(line, &cell, &reason))?,
        };
        if let Some(reason) = &self.parent_conflict {
            return Err(self.describe(line, &cell, reason));
        }
        match (self.stored, StoredType::of(&json)) {
            (Some(stored), Some(kind)) if stored.and(kind) == StoredType::Mixed => {
                Err(self.describe(line, &cell, &changes_stored_type(stored)))
            }
            _ => Ok(Some(json)),
        }
    }

    /// Whether a cell is not of the column's type, so that its line may be no data. A wrong date is rather a matter of the options.
    pub(super) fn is_misfit(&self, cell: &str) -> bool {
        let cell = escape::unmark_inside(cell);
        let text = cell.trim();
        let has_value = !text.is_empty() && !self.is_null(text);
        has_value && !matches!(self.kind, Type::Date | Type::Datetime) && self.convert(&cell).is_err()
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
        let OptionNames { nulls, skip_lines, .. } = self.names;
        converted.map_err(|rule| format!("{rule}: correct it, or add it to {nulls}, or its line to {skip_lines}"))
    }

    pub(super) fn describe(&self, line: u64, cell: &str, reason: &str) -> String {
        format!("line {line}, column {}: {} {reason}", display_text(&self.name), display_text(cell))
    }
}

/// Why a cell cannot go into a field of this type, and the ways forward.
fn changes_stored_type(stored: StoredType) -> String {
    format!(
        "would change the type of the field, which holds {} so far: correct it, or convert the stored documents with a \
         migration, or declare the field in the schema",
        stored.plural()
    )
}

/// Why a column cannot fill a field within `parent`, and the ways forward; `None` if it can.
fn parent_conflict(parent: &Parent, stored: &StoredTypes) -> Option<String> {
    let kind = stored.get(&parent.field.name).filter(|kind| **kind != parent.kind && **kind != StoredType::Mixed)?;
    Some(format!(
        "would put {} into the field {}, which holds {} so far: rename the column, or convert the stored documents with a \
         migration, or declare the field in the schema",
        parent.kind.plural(),
        display_text(&parent.field.name),
        kind.plural()
    ))
}

fn unanimous<T: PartialEq>(mut votes: impl Iterator<Item = T>) -> Option<T> {
    votes.next().filter(|first| votes.all(|vote| vote == *first))
}
