//! The rows of a table as documents. The whole table is checked before the first one is returned.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::{
    column::{Column, Type, Types},
    encoding, escape, layout,
    options::{Limits, ReadOptions},
    records::{Position, Record, Records},
    shown,
};
use crate::{
    Document,
    syntax::{pattern, quote},
};

/// Most parts in the name of a column.
pub(super) const MAX_DEPTH: usize = 32;

/// A table whose header has been found.
pub struct Sheet<'o> {
    options: &'o ReadOptions,
    rows: Rows,
    header: Header,
    notes: Vec<String>,
}

struct Header {
    line: u64,
    /// The name of each column up to the last that has one; empty for the others.
    titles: Vec<String>,
}

/// The rows of a text that have not been read yet.
struct Rows {
    text: String,
    separator: char,
    position: Position,
    limits: Limits,
}

impl Rows {
    fn iter(&self) -> Records<'_> {
        Records::new(&self.text, self.separator, self.position, self.limits)
    }
}

impl<'o> Sheet<'o> {
    /// Errors: what is wrong with the encoding or the first rows, with its line.
    pub fn open(bytes: Vec<u8>, options: &'o ReadOptions) -> Result<Self, String> {
        let mut notes = Vec::new();
        let limits = options.limits;
        let text = encoding::decode(bytes, options, &mut notes)?;
        let separator = options.separator.map_or_else(|| layout::separator(&text, limits), |separator| separator.0);
        let Record { line, cells, end } = layout::header(&text, separator, options, &mut notes)?;
        let mut titles: Vec<String> =
            cells.into_iter().map(|cell| escape::unmark(&escape::unmark_inside(&cell)).into()).collect();
        while titles.pop_if(|title| title.is_empty()).is_some() {}
        let rows = Rows { text, separator, position: end, limits };
        Ok(Self { options, rows, header: Header { line, titles }, notes })
    }

    /// The names in the header.
    pub fn titles(&self) -> impl Iterator<Item = &str> {
        self.header.titles.iter().map(String::as_str).filter(|title| !title.is_empty())
    }

    /// Decides the types of the columns, and checks all rows. Errors: what is wrong with the table, with its line.
    pub fn into_reader(self, declared: &Types) -> Result<Reader, String> {
        let Self { options, rows, header, mut notes } = self;
        let mut columns = columns(&header, declared, options, &mut notes)?;
        let mut count = 0;
        let mut last = None;
        for row in rows.iter() {
            let row = row?;
            check_width(&row, &header)?;
            columns.iter_mut().for_each(|column| column.observe(row.line, cell(&row, column)));
            count += 1;
            last = Some(row);
        }
        notes.extend(note_totals(&last.ok_or("has no rows below its header")?));
        Column::decide_all(&mut columns, rows.separator, &mut notes)?;
        // Between commas, "1,2" may as well be a list.
        if rows.separator == ',' && options.decimal.is_none() && columns.iter().any(Column::has_decimal_commas) {
            let option = options.names.decimal;
            notes.push(format!("numbers are read with decimal commas; if that is wrong, set {option} to point"));
        }
        let mut json_bytes = 0;
        for row in rows.iter() {
            json_bytes += document(&row?, &columns)?.len();
            if json_bytes > rows.limits.json_bytes {
                let most = rows.limits.json_bytes >> 20;
                return Err(format!("has more than {most} MiB of documents: split it, or import it with the CLI"));
            }
        }
        Ok(Reader { rows, columns, count, notes })
    }
}

/// The documents of a table that has been checked.
pub struct Reader {
    rows: Rows,
    columns: Vec<Column>,
    /// The number of all its documents.
    pub count: usize,
    /// What was assumed, for the user to check.
    pub notes: Vec<String>,
}

impl Iterator for Reader {
    type Item = Document;

    fn next(&mut self) -> Option<Document> {
        // Each row has been converted once already, so there is no error.
        let row = self.rows.iter().next()?.ok()?;
        let json = document(&row, &self.columns).ok()?;
        let Record { line, end, .. } = row;
        drop(row);
        self.rows.position = end;
        Some(Document { line, json })
    }
}

fn columns(
    header: &Header,
    declared: &Types,
    options: &ReadOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<Column>, String> {
    let titles: HashSet<&String> = header.titles.iter().collect();
    if let Some(chosen) = options.types.iter().find(|chosen| !titles.contains(&chosen.title)) {
        return Err(format!("has no column {}, which {} names", shown(&chosen.title), options.names.types));
    }
    let chosen: HashMap<&String, &Type> = options.types.iter().map(|chosen| (&chosen.title, &chosen.kind)).collect();
    let unfilled_fields: HashMap<String, &String> =
        declared.keys().rev().filter(|field| !titles.contains(field)).map(|field| (folded(field), field)).collect();
    let mut columns = Vec::new();
    let mut paths = BTreeSet::new();
    for (index, title) in header.titles.iter().enumerate().filter(|(_, title)| !title.is_empty()) {
        let meant = unfilled_fields.get(&folded(title)).filter(|_| !declared.contains_key(title));
        let name = meant.copied().unwrap_or(title);
        if name != title {
            notes.push(format!("the column {} fills the field {}", shown(title), shown(name)));
        }
        let kind = *chosen.get(title).copied().or(declared.get(name)).unwrap_or(&Type::Any);
        let column = Column::new(index, name.clone(), kind, options);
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

fn check_width(row: &Record, header: &Header) -> Result<(), String> {
    let line = row.line;
    if let Some(missing) = header.titles.iter().skip(row.cells.len()).find(|name| !name.is_empty()) {
        let last = shown(row.filled().last().unwrap_or_default());
        return Err(format!("line {line} ends after {last}, without a cell for the column {}", shown(missing)));
    }
    let has_name = |index: usize| header.titles.get(index).is_some_and(|title| !title.is_empty());
    match row.cells.iter().enumerate().find(|(index, cell)| !cell.is_empty() && !has_name(*index)) {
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
