//! JSON objects as the rows of a table. The header depends on all of them, so they wait in a temporary file.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, BufWriter, Seek, Write},
};

use meshstore_api::model::{json::one_line, text_file};
use tempfile::SpooledTempFile;

use super::{escape, layout::SEPARATORS, numbers::DecimalMark, read::MAX_DEPTH};
use crate::syntax::members;

/// How many bytes of rows wait in memory, before they go into a file.
const IN_MEMORY: usize = 16 << 20;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Dialect {
    pub(crate) separator: char,
    pub(crate) decimal: DecimalMark,
}

pub(crate) struct Writer {
    dialect: Dialect,
    rows: BufWriter<SpooledTempFile>,
    /// The members of the rows, in the order in which they first appear.
    fields: Vec<Field>,
    positions: HashMap<String, usize>,
    is_ascii: bool,
    marks_empty_texts: bool,
}

/// What a field holds in all rows.
struct Field {
    name: String,
    /// The fields within it, if it is always an object with the same names in the same order. Each then has its own column.
    inner: Vec<Field>,
    /// Whether it ever holds something other than text and null. Then all its texts are marked.
    has_literals: bool,
}

impl Writer {
    pub(crate) fn new(dialect: Dialect) -> Self {
        let rows = BufWriter::new(SpooledTempFile::new(IN_MEMORY));
        Self { dialect, rows, fields: Vec::new(), positions: HashMap::new(), is_ascii: true, marks_empty_texts: true }
    }

    /// For lists in which an empty text means that there is nothing to say.
    pub(crate) fn with_empty_texts_unmarked(self) -> Self {
        Self { marks_empty_texts: false, ..self }
    }

    pub(crate) fn add(&mut self, object: &str) -> io::Result<()> {
        for (name, json) in members(object).ok_or_else(|| io::Error::other("a row is not a JSON object"))? {
            if let Some(field) = self.positions.get(&name).and_then(|position| self.fields.get_mut(*position)) {
                field.observe(json);
            } else {
                self.positions.insert(name.clone(), self.fields.len());
                self.fields.push(Field::new(name, json, 1));
            }
        }
        self.is_ascii &= object.is_ascii() && !object.contains("\\u");
        writeln!(self.rows, "{}", one_line(object))
    }

    /// Writes the table; nothing if it has no columns.
    pub(crate) fn finish(self, out: impl Write) -> io::Result<()> {
        let Self { dialect, rows, fields, is_ascii, marks_empty_texts, .. } = self;
        if fields.is_empty() {
            return Ok(());
        }
        let mut out = BufWriter::new(out);
        // Excel reads UTF-8 only after a byte order mark. Other programs stumble over it, so it is left out where possible.
        if !is_ascii {
            write!(out, "{}", text_file::MARK)?;
        }
        let separator = dialect.separator.to_string();
        let titles: Vec<String> = fields.iter().flat_map(|field| field.titles(&[])).collect();
        writeln!(out, "{}", titles.join(&separator))?;
        let mut rows = rows.into_inner()?;
        rows.rewind()?;
        for row in BufReader::new(rows).lines() {
            let mut cells = Vec::with_capacity(titles.len());
            push_cells(&fields, &row?, dialect.decimal, &mut cells);
            if !marks_empty_texts {
                cells.iter_mut().filter(|cell| *cell == "'").for_each(String::clear);
            }
            match cells.as_slice() {
                // In a single column a decimal comma would pass for the separator.
                [only] if only.contains(',') && !only.starts_with('"') => writeln!(out, "\"{only}\"")?,
                _ => writeln!(out, "{}", cells.join(&separator))?,
            }
        }
        out.flush()
    }
}

impl Field {
    fn new(name: String, json: &str, depth: usize) -> Self {
        let mut inner = members(json).unwrap_or_default();
        let has_plain_names = escape::is_path_part(&name) && inner.iter().all(|(name, _)| escape::is_path_part(name));
        if depth == MAX_DEPTH || !has_plain_names {
            inner.clear();
        }
        let inner = inner.into_iter().map(|(name, json)| Self::new(name, json, depth + 1)).collect();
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

    fn titles(&self, parent: &[String]) -> Vec<String> {
        let path = [parent, std::slice::from_ref(&self.name)].concat();
        match self.inner.is_empty() {
            true => vec![text_cell(&escape::mark(&escape::join_path(&path)))],
            false => self.inner.iter().flat_map(|field| field.titles(&path)).collect(),
        }
    }

    fn cell(&self, json: &str, decimal: DecimalMark) -> String {
        match json.chars().next() {
            Some('"') => {
                // Half a surrogate pair has no UTF-8, so such a string keeps its escapes.
                let text: String = serde_json::from_str(json).unwrap_or_else(|_| json.into());
                text_cell(&if self.has_literals { format!("'{text}") } else { escape::mark(&text) })
            }
            Some('[' | '{') => text_cell(json),
            _ if decimal == DecimalMark::Comma => json.replace('.', ","),
            _ => json.into(),
        }
    }
}

fn is_literal(json: &str) -> bool {
    json != "null" && !json.starts_with('"')
}

fn push_cells(fields: &[Field], object: &str, decimal: DecimalMark, cells: &mut Vec<String>) {
    let values: HashMap<String, &str> = members(object).into_iter().flatten().collect();
    for field in fields {
        let json = values.get(&field.name).copied().unwrap_or_default();
        match field.inner.is_empty() {
            true => cells.push(field.cell(json, decimal)),
            false => push_cells(&field.inner, json, decimal, cells),
        }
    }
}

fn text_cell(text: &str) -> String {
    let text = escape::mark_inside(text);
    let needs_quotes = text.contains(SEPARATORS) || text.contains(['"', '\r', '\n']) || text.trim() != text;
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.into() }
}
