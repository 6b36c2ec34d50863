//! The rows of a table as documents. The whole table is checked before the first one is returned.

use std::collections::{BTreeSet, HashMap};

use super::{
    column::{Column, Type, Types},
    encoding, escape, layout,
    options::ReadOptions,
    records::{Position, Record, Records},
    shown,
};
use crate::syntax::{pattern, quote};

/// Most parts in the name of a column.
pub(super) const MAX_DEPTH: usize = 32;

pub(crate) struct Reader {
    text: String,
    separator: char,
    /// Where the next row begins.
    position: Position,
    columns: Vec<Column>,
    /// What was assumed, for the user to check.
    pub(crate) notes: Vec<String>,
}

impl Reader {
    /// Errors: what is wrong with the table, with its line.
    pub(crate) fn new(bytes: Vec<u8>, declared: &Types, options: &ReadOptions) -> Result<Self, String> {
        let mut notes = Vec::new();
        let text = encoding::decode(bytes, options.encoding, &mut notes)?;
        let separator = options.separator.unwrap_or_else(|| layout::separator(&text));
        let header = layout::header(&text, separator, options, &mut notes)?;
        let mut columns = columns(&header, declared, options, &mut notes)?;
        let position = header.end;
        let mut last = None;
        for row in Records::new(&text, separator, position) {
            let row = row?;
            check_width(&row, &header)?;
            columns.iter_mut().for_each(|column| column.observe(row.line, cell(&row, column)));
            last = Some(row);
        }
        notes.extend(note_totals(&last.ok_or("has no rows below its header")?));
        Column::decide_all(&mut columns, separator, &mut notes)?;
        // Between commas, "1,2" may as well be a list.
        if separator == ',' && options.decimal.is_none() && columns.iter().any(Column::has_decimal_commas) {
            notes.push("numbers are read with decimal commas; if that is wrong, pass --decimal point".into());
        }
        for row in Records::new(&text, separator, position) {
            document(&row?, &columns)?;
        }
        Ok(Self { text, separator, position, columns, notes })
    }

    /// The next document, and the line in which its row begins; `None` after the last.
    pub(crate) fn next_document(&mut self) -> Result<Option<(u64, String)>, String> {
        let Some(row) = Records::new(&self.text, self.separator, self.position).next().transpose()? else {
            return Ok(None);
        };
        self.position = row.end;
        Ok(Some((row.line, document(&row, &self.columns)?)))
    }
}

fn columns(
    header: &Record,
    declared: &Types,
    options: &ReadOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<Column>, String> {
    let titles: Vec<String> =
        header.cells.iter().map(|cell| escape::unmark(&escape::unmark_inside(cell)).into()).collect();
    if let Some((name, _)) = options.types.iter().find(|(name, _)| !titles.contains(name)) {
        return Err(format!("has no column {}, which --type names", shown(name)));
    }
    let mut columns = Vec::new();
    let mut paths = BTreeSet::new();
    for (index, title) in titles.iter().enumerate().filter(|(index, _)| has_name(header, *index)) {
        let is_meant = |field: &&String| folded(field) == folded(title) && !titles.contains(field);
        let name = if declared.contains_key(title) { title } else { declared.keys().find(is_meant).unwrap_or(title) };
        if name != title {
            notes.push(format!("the column {} fills the field {}", shown(title), shown(name)));
        }
        let chosen = options.types.iter().rfind(|(column, _)| column == title).map(|(_, kind)| kind);
        let column = Column::new(index, name.clone(), *chosen.or(declared.get(name)).unwrap_or(&Type::Any), options);
        if column.path.len() > MAX_DEPTH {
            return Err(format!("line {}: the name {} has more than {MAX_DEPTH} parts", header.line, shown(name)));
        }
        if !paths.insert(column.path.clone()) {
            return Err(format!("line {}: two columns are named {}; rename one", header.line, shown(name)));
        }
        columns.push(column);
    }
    Ok(columns)
}

/// Makes `Unit Price`, `unit_price` and `unitPrice` equal, but not `id` and `_id`.
fn folded(name: &str) -> String {
    pattern!("(.)[ _-]").replace_all(name, "$1").to_lowercase()
}

fn has_name(header: &Record, index: usize) -> bool {
    header.cells.get(index).is_some_and(|name| !name.is_empty())
}

fn check_width(row: &Record, header: &Record) -> Result<(), String> {
    let line = row.line;
    if let Some(missing) = header.cells.iter().skip(row.cells.len()).find(|name| !name.is_empty()) {
        let last = shown(row.filled().last().unwrap_or_default());
        return Err(format!("line {line} ends after {last}, without a cell for the column {}", shown(missing)));
    }
    match row.cells.iter().enumerate().find(|(index, cell)| !cell.is_empty() && !has_name(header, *index)) {
        Some((index, cell)) => Err(format!(
            "line {line}: {} is in column {}, which has no name in line {}; name the column, or put quotes around \
             cells that contain the separator",
            shown(cell),
            index + 1,
            header.line
        )),
        None => Ok(()),
    }
}

fn note_totals(last: &Record) -> Option<String> {
    let label = last.filled().next()?;
    let is_total = pattern!("(?i)^((grand )?totals?|sum|summe|gesamt):?$").is_match(label);
    is_total.then(|| format!("line {} looks like a row of totals, but becomes a document, too", last.line))
}

fn cell<'r>(row: &'r Record, column: &Column) -> &'r str {
    row.cells.get(column.index).map_or("", AsRef::as_ref)
}

/// A cell that has a value.
struct Field<'c> {
    column: &'c Column,
    json: String,
}

fn document(row: &Record, columns: &[Column]) -> Result<String, String> {
    let mut fields = Vec::new();
    for column in columns {
        fields.extend(column.value(row.line, cell(row, column))?.map(|json| Field { column, json }));
    }
    nest(fields, 0)
        .map_err(|column| column.describe(row.line, cell(row, column), "is given, and so are fields within it"))
}

/// The JSON of fields whose paths are equal up to `depth`. Errors: the column that has both a value and fields.
fn nest(mut fields: Vec<Field<'_>>, depth: usize) -> Result<String, &Column> {
    if fields.len() == 1
        && let Some(field) = fields.pop_if(|field| field.column.path.len() == depth)
    {
        return Ok(field.json);
    }
    let mut names = Vec::new();
    let mut by_name: HashMap<&String, Vec<Field>> = HashMap::with_capacity(fields.len());
    for field in fields {
        let name = field.column.path.get(depth).ok_or(field.column)?;
        let inner = by_name.entry(name).or_default();
        if inner.is_empty() {
            names.push(name);
        }
        inner.push(field);
    }
    let mut members = Vec::new();
    for name in names {
        members.push(format!("{}:{}", quote(name), nest(by_name.remove(name).unwrap_or_default(), depth + 1)?));
    }
    Ok(format!("{{{}}}", members.join(",")))
}
