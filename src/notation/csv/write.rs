//! JSON objects as the rows of a table. The header depends on all of them, so the caller goes through them twice.

use std::{borrow::Cow, collections::HashMap};

use super::{
    escape,
    layout::SEPARATORS,
    numbers::{self, DecimalMark},
    paths,
    read::MAX_DEPTH,
};
use crate::syntax::{members, unquote};

/// The estimated memory of a field, excluding its names, in bytes.
const FIELD_BYTES: usize = 256;

/// The conventions of a table.
#[derive(Clone, Copy, Debug)]
pub struct Dialect {
    /// The character between cells.
    pub separator: char,
    /// The decimal mark of numbers.
    pub decimal: DecimalMark,
}

/// Produces the lines of a table, without line terminators, once it has [observed](Self::observe) all its objects.
pub struct Writer {
    dialect: Dialect,
    /// The members of the rows, in the order in which they first appear.
    fields: Vec<Field>,
    positions: HashMap<String, usize>,
    /// The positions of the fields, in the order of the columns.
    order: Vec<usize>,
    memory_bytes: usize,
    marks_empty_texts: bool,
}

/// The shape of a field across all rows.
struct Field {
    name: String,
    /// The fields within it, if it is always an object with the same names in the same order. Each then has its own column.
    inner: Vec<Field>,
    /// Whether it ever holds something other than text and null. If so, all its strings are prefixed with an
    /// apostrophe.
    has_literals: bool,
}

impl Writer {
    /// Begins a table without columns.
    pub fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            fields: Vec::new(),
            positions: HashMap::new(),
            order: Vec::new(),
            memory_bytes: 0,
            marks_empty_texts: true,
        }
    }

    /// Writes empty strings as empty cells, without an apostrophe. Use it for listings in which an empty string means
    /// "no value".
    pub fn with_empty_texts_unmarked(self) -> Self {
        Self { marks_empty_texts: false, ..self }
    }

    /// Adds the columns that an object needs. A new column goes before the next member that has one already, so a field that the
    /// first rows lack keeps its place. Errors: the text is not a JSON object.
    pub fn observe(&mut self, object: &str) -> Result<(), &'static str> {
        let mut new = Vec::new();
        for (place, (name, json)) in members(object).ok_or("a row is not a JSON object")?.into_iter().enumerate() {
            if let Some(position) = self.position(&name, place)
                && let Some(field) = self.fields.get_mut(position)
            {
                field.observe(json);
                if !new.is_empty()
                    && let Some(column) = self.order.iter().position(|other| *other == position)
                {
                    self.order.splice(column..column, new.drain(..));
                }
            } else {
                new.push(self.fields.len());
                self.positions.insert(name.to_string(), self.fields.len());
                let field = Field::new(name.into(), json, 1);
                self.memory_bytes += field.memory_bytes(0);
                self.fields.push(field);
            }
        }
        self.order.append(&mut new);
        Ok(())
    }

    /// The position of a field whose member is at `place` in its row. Most rows have their members in the order of the first.
    fn position(&self, name: &str, place: usize) -> Option<usize> {
        match self.fields.get(place) {
            Some(field) if field.name == name => Some(place),
            _ => self.positions.get(name).copied(),
        }
    }

    fn columns(&self) -> impl Iterator<Item = &Field> {
        self.order.iter().filter_map(|position| self.fields.get(*position))
    }

    /// About how much memory the columns and the header take.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The names of the columns; `None` if there are none.
    pub fn header(&self) -> Option<String> {
        let titles: Vec<String> = self.columns().flat_map(|field| field.titles(&[])).collect();
        (!titles.is_empty()).then(|| titles.join(&self.dialect.separator.to_string()))
    }

    /// The row of an object that was observed.
    pub fn row(&self, object: &str) -> String {
        let mut values = vec![""; self.fields.len()];
        for (place, (name, json)) in members(object).into_iter().flatten().enumerate() {
            if let Some(value) = self.position(&name, place).and_then(|position| values.get_mut(position)) {
                *value = json;
            }
        }
        let mut cells = Vec::with_capacity(self.fields.len());
        for (field, json) in self.order.iter().filter_map(|&at| self.fields.get(at).zip(values.get(at))) {
            field.push_cells(json, self.dialect.decimal, &mut cells);
        }
        if !self.marks_empty_texts {
            cells.iter_mut().filter(|cell| *cell == "'").for_each(|cell| *cell = Cow::default());
        }
        match cells.as_slice() {
            // In a single column a decimal comma would be mistaken for the separator.
            [only] if only.contains(',') && !only.starts_with('"') => format!("\"{only}\""),
            _ => cells.join(self.dialect.separator.encode_utf8(&mut [0; 4])),
        }
    }
}

impl Field {
    fn new(name: String, json: &str, depth: usize) -> Self {
        let mut inner = members(json).unwrap_or_default();
        let has_plain_names = paths::is_path_part(&name) && inner.iter().all(|(name, _)| paths::is_path_part(name));
        if depth == MAX_DEPTH || !has_plain_names {
            inner.clear();
        }
        let inner = inner.into_iter().map(|(name, json)| Self::new(name.into(), json, depth + 1)).collect();
        Self { name, inner, has_literals: is_literal(json) }
    }

    fn observe(&mut self, json: &str) {
        self.has_literals |= is_literal(json);
        if self.inner.is_empty() {
            return;
        }
        let found = members(json).unwrap_or_default();
        if !found.iter().map(|(name, _)| name).eq(self.inner.iter().map(|field| &field.name)) {
            self.inner.clear();
        }
        self.inner.iter_mut().zip(found).for_each(|(field, (_, json))| field.observe(json));
    }

    /// Estimates the memory of this field and its nested fields. Each column title repeats the names of the fields
    /// around it, and is held twice while the header is made.
    fn memory_bytes(&self, parent_bytes: usize) -> usize {
        let title_bytes = parent_bytes + self.name.len();
        FIELD_BYTES + 4 * title_bytes + self.inner.iter().map(|field| field.memory_bytes(title_bytes)).sum::<usize>()
    }

    fn titles(&self, parent: &[String]) -> Vec<String> {
        let path = [parent, std::slice::from_ref(&self.name)].concat();
        match self.inner.is_empty() {
            true => vec![text_cell(escape::mark(paths::join_path(&path).into())).into()],
            false => self.inner.iter().flat_map(|field| field.titles(&path)).collect(),
        }
    }

    /// Adds the cells of a value. An empty `json` is a missing one.
    fn push_cells<'j>(&self, json: &'j str, decimal: DecimalMark, cells: &mut Vec<Cow<'j, str>>) {
        if self.inner.is_empty() {
            return cells.push(self.cell(json, decimal));
        }
        let mut values = members(json).into_iter().flatten().map(|(_, json)| json);
        for field in &self.inner {
            field.push_cells(values.next().unwrap_or_default(), decimal, cells);
        }
    }

    fn cell<'j>(&self, json: &'j str, decimal: DecimalMark) -> Cow<'j, str> {
        match json.chars().next() {
            Some('"') => {
                // A lone surrogate cannot be encoded in UTF-8, so such a string keeps its escapes.
                let text = unquote(json).unwrap_or(json.into());
                text_cell(if self.has_literals { format!("'{text}").into() } else { escape::mark(text) })
            }
            Some('[' | '{') => text_cell(json.into()),
            _ if decimal == DecimalMark::Comma => numbers::with_plain_exponent(json).replace('.', ",").into(),
            _ => numbers::with_plain_exponent(json),
        }
    }
}

fn is_literal(json: &str) -> bool {
    json != "null" && !json.starts_with('"')
}

fn text_cell(mut text: Cow<'_, str>) -> Cow<'_, str> {
    if let Cow::Owned(marked) = escape::mark_inside(&text) {
        text = marked.into();
    }
    let is_special = |byte: u8| SEPARATORS.contains(&byte.into()) || matches!(byte, b'"' | b'\r' | b'\n');
    let needs_quotes = text.bytes().any(is_special) || text.trim() != text;
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")).into() } else { text }
}
