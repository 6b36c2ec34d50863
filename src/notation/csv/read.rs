//! The rows of a table as documents. The whole table is checked before the first one is returned.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    mem::discriminant,
};

use super::{
    column::{Column, Type, Types},
    display_text, escape, layout,
    numbers::DecimalMark,
    options::{Limits, ReadOptions},
    paths::{self, Step},
    records::{Position, Record, Records},
    refused::RefusedLines,
    stored::{FieldPath, Parent, StoredTypes},
    totals,
};
use crate::{
    Document, ids,
    syntax::{pattern, quote},
};

/// The maximum number of path segments in a column name.
pub(super) const MAX_DEPTH: usize = 32;
/// The field for an unnamed first column, as `reset_index` of pandas calls it.
const INDEX: &str = "index";

/// A table whose header has been found.
pub struct Sheet<'o> {
    options: &'o ReadOptions,
    rows: Rows,
    header: Header,
    notes: Vec<String>,
}

struct Header {
    line: u64,
    /// The cells that are not empty, as the file has them.
    cells: Vec<String>,
    /// The name of each column up to the last that has one.
    titles: Vec<Option<String>>,
    /// Whether the first column only numbers the rows.
    has_row_numbers: bool,
}

impl Header {
    /// Errors: a row repeats the header, as where files were concatenated.
    fn refuse_repetition(&self, rows: &Rows, options: &ReadOptions) -> Result<(), String> {
        let repeats = |row: &Record| {
            // The byte order mark of a later file stays in its first cell, and so do the quotes after it.
            let cells =
                row.filled().map(|cell| cell.strip_prefix('\u{feff}').map_or(cell, |rest| rest.trim_matches('"')));
            cells.filter(|cell| !cell.is_empty()).eq(self.cells.iter().map(String::as_str))
        };
        let Some(line) = rows.iter().map_while(Result::ok).find(repeats).map(|row| row.line) else {
            return Ok(());
        };
        Err(format!(
            "line {line} repeats the header: {} to leave repeated headers out, or set {} if it is data",
            rows.lines_where(repeats).setting(options),
            options.names.keep_totals,
        ))
    }

    /// pandas and R write the index of a data frame as a first column without a name. Returns a note if the table has one.
    fn find_index(&mut self, rows: &Rows) -> Option<String> {
        let labels = || rows.iter().map_while(Result::ok).filter_map(|row| row.cells.into_iter().next());
        if self.titles.first()?.is_some() || labels().any(|label| label.is_empty()) {
            return None;
        }
        let counts_from = |first: u64| labels().zip(first..).all(|(label, number)| label == number.to_string());
        self.has_row_numbers = counts_from(0) || counts_from(1);
        if self.has_row_numbers {
            return Some("the first column has no name and only numbers the rows, so it is left out".into());
        }
        if self.titles.iter().flatten().any(|title| title == INDEX) {
            return None;
        }
        *self.titles.first_mut()? = Some(INDEX.into());
        Some(format!("the first column has no name, and fills the field {}", display_text(INDEX)))
    }
}

/// The rows of a text that have not been read yet.
struct Rows {
    text: String,
    separator: char,
    position: Position,
    limits: Limits,
    skipped_lines: BTreeSet<u64>,
}

impl Rows {
    fn iter(&self) -> impl Iterator<Item = Result<Record<'_>, String>> {
        self.with_skipped().filter(|row| !row.as_ref().is_ok_and(|row| self.skipped_lines.contains(&row.line)))
    }

    fn with_skipped(&self) -> Records<'_> {
        Records::new(&self.text, self.separator, self.position, self.limits)
    }

    fn lines_where(&self, is_refused: impl Fn(&Record) -> bool) -> RefusedLines {
        self.iter().map_while(Result::ok).filter(is_refused).map(|row| row.line).collect()
    }

    /// Errors: a line that is to be skipped does not begin a row.
    fn check_skipped_lines(&self, option: &str) -> Result<(), String> {
        let mut rows = self.with_skipped();
        for line in &self.skipped_lines {
            let found = rows.find(|row| row.as_ref().map_or(true, |row| row.line == *line));
            found.ok_or_else(|| format!("no row below the header begins in line {line}, which {option} names"))??;
        }
        Ok(())
    }
}

impl<'o> Sheet<'o> {
    /// Decodes a file, and finds its separator and its header. Errors: a message that describes the problem with the
    /// encoding or the first rows, with its line number.
    pub fn open(bytes: Vec<u8>, options: &'o ReadOptions) -> Result<Self, String> {
        let mut notes = Vec::new();
        let limits = options.limits;
        let text = options.decode(bytes.as_slice()).into_text(bytes.len())?;
        drop(bytes);
        let separator = options.separator.map_or_else(|| layout::separator(&text, limits), |separator| separator.0);
        let Record { line, cells, end } = layout::header(&text, separator, options, &mut notes)?;
        let title = |cell: &str| (!cell.is_empty()).then(|| escape::unmark(&escape::unmark_inside(cell)).into());
        let mut titles: Vec<Option<String>> = cells.iter().map(|cell| title(cell)).collect();
        let cells: Vec<String> = cells.into_iter().filter(|cell| !cell.is_empty()).map(String::from).collect();
        while titles.pop_if(|title| title.is_none()).is_some() {}
        let skipped_lines = options.skip_lines.iter().copied().collect();
        let rows = Rows { text, separator, position: end, limits, skipped_lines };
        rows.check_skipped_lines(options.names.skip_lines)?;
        let mut header = Header { line, cells, titles, has_row_numbers: false };
        notes.extend(header.find_index(&rows));
        Ok(Self { options, rows, header, notes })
    }

    /// The names in the header.
    pub fn titles(&self) -> impl Iterator<Item = &str> {
        self.header.titles.iter().flatten().map(String::as_str)
    }

    /// The fields whose types the schema leaves open, so that the stored documents decide them. Errors: the header is invalid.
    pub fn undeclared_fields(&self, declared: &Types) -> Result<Vec<FieldPath>, String> {
        let columns = columns(&self.header, declared, self.options, &mut Vec::new())?;
        let mut fields: Vec<FieldPath> = Vec::new();
        for column in columns {
            fields.extend(column.undeclared_parents.into_iter().map(|parent| parent.field));
            fields.extend(column.undeclared_field);
        }
        let mut seen = HashSet::new();
        fields.retain(|field| seen.insert(field.name.clone()));
        Ok(fields)
    }

    /// Decides the types of the columns, and checks all rows. Adds the types of new fields to `stored`, for the next file.
    /// Errors: a message that describes the problem, with its line number.
    pub fn into_reader(self, declared: &Types, stored: &mut StoredTypes) -> Result<Reader, String> {
        let usual_mark = self.usual_decimal_mark();
        let Self { options, rows, header, mut notes } = self;
        let mut columns = columns(&header, declared, options, &mut notes)?;
        if !options.keep_totals {
            header.refuse_repetition(&rows, options)?;
            totals::refuse(|| rows.with_skipped().map_while(Result::ok), options)?;
        }
        let mut count = 0;
        let id_index = columns.iter().find(|column| column.name == "_id").map(|column| column.index);
        let mut id_note = None;
        for row in rows.iter() {
            let row = row?;
            check_width(&row, &header, &rows, options)?;
            columns.iter_mut().for_each(|column| column.observe(row.line, cell(&row, column)));
            id_note = id_note.or_else(|| note_numeric_id(&row, id_index?));
            count += 1;
        }
        if count == 0 {
            return Err("has no rows below its header".into());
        }
        notes.extend(id_note);
        Column::decide_all(&mut columns, usual_mark, stored, options, &mut notes)?;
        let mut json_bytes = 0;
        for row in rows.iter() {
            let row = row?;
            let json =
                document(&row, &columns).map_err(|error| with_other_lines(error, &row, &columns, &rows, options))?;
            json_bytes += json.len();
            if json_bytes > rows.limits.json_bytes {
                let max_mib = rows.limits.json_bytes >> 20;
                return Err(format!("has more than {max_mib} MiB of documents: split it, or import it with the CLI"));
            }
        }
        let mut new_types = StoredTypes::new();
        for (name, kind) in columns.iter().flat_map(Column::new_types) {
            new_types.entry(name.clone()).and_modify(|other| *other = other.and(kind)).or_insert(kind);
        }
        for (name, kind) in new_types {
            stored.entry(name).or_insert(kind);
        }
        Ok(Reader { rows, columns, count, notes })
    }

    /// The decimal mark that goes with the separator. Spreadsheets write tabs in every locale, so tabs suggest one only in our own
    /// exports.
    fn usual_decimal_mark(&self) -> Option<DecimalMark> {
        match self.rows.separator {
            ';' => Some(DecimalMark::Comma),
            '\t' if self.titles().next() != Some("_id") => None,
            _ => Some(DecimalMark::Point),
        }
    }
}

/// The documents of a table that has been checked.
pub struct Reader {
    rows: Rows,
    columns: Vec<Column>,
    /// The total number of documents.
    pub count: usize,
    /// How the table was read, where that is not obvious.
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
    let titles: HashSet<&String> = header.titles.iter().flatten().collect();
    if let Some(chosen) = options.types.iter().find(|chosen| !titles.contains(&chosen.title)) {
        return Err(format!("has no column {}, which {} names", display_text(&chosen.title), options.names.types));
    }
    let chosen: HashMap<&String, &Type> = options.types.iter().map(|chosen| (&chosen.title, &chosen.kind)).collect();
    let unfilled_fields: HashMap<String, &String> = declared
        .keys()
        .rev()
        .filter(|field| !titles.contains(field))
        .map(|field| (normalize_name(field), field))
        .collect();
    let named = || header.titles.iter().enumerate().filter_map(|(index, title)| Some((index, title.as_ref()?)));
    let mut names = Vec::new();
    for (_, title) in named() {
        let intended_field = unfilled_fields.get(&normalize_name(title)).filter(|_| !declared.contains_key(title));
        notes.extend(
            intended_field
                .map(|name| format!("the column {} fills the field {}", display_text(title), display_text(name))),
        );
        names.push(intended_field.copied().unwrap_or(title));
    }
    let paths = paths::parse_all(&names, MAX_DEPTH).map_err(|name| {
        format!("line {}: the name {} has more than {MAX_DEPTH} parts", header.line, display_text(name))
    })?;
    let mut seen = HashSet::new();
    if let Some((name, _)) = names.iter().zip(&paths).find(|(_, path)| !seen.insert(*path)) {
        return Err(format!("line {}: two columns are named {}; rename one", header.line, display_text(name)));
    }
    let mut columns = Vec::new();
    for (((index, title), name), path) in named().zip(names).zip(paths) {
        // Schema paths omit the lists that they pass through: `items.price`, not `items[].price`.
        let in_list = || declared.get(&paths::element_name(&path)?.replace("[].", "."));
        let declared_kind = declared.get(name).or_else(in_list);
        let kind = *chosen.get(title).copied().or(declared_kind).unwrap_or(&Type::Any);
        let undeclared_field = FieldPath::new(&path).filter(|_| declared_kind.is_none());
        let mut undeclared_parents = Parent::all(&path);
        undeclared_parents.retain(|parent| declared_kind.is_none() && !declared.contains_key(&parent.field.name));
        columns.push(Column::new(index, name.clone(), path, kind, undeclared_field, undeclared_parents, options));
    }
    Ok(columns)
}

/// Makes `Unit Price`, `unit_price` and `unitPrice` equal, but not `id` and `_id`.
fn normalize_name(name: &str) -> String {
    pattern!("(.)[ _-]").replace_all(name, "$1").to_lowercase()
}

fn check_width(row: &Record, header: &Header, rows: &Rows, options: &ReadOptions) -> Result<(), String> {
    let skip_option = options.names.skip_lines;
    let line = row.line;
    if let Some(missing) = header.titles.iter().skip(row.cells.len()).flatten().next() {
        let last = display_text(row.filled().last().unwrap_or_default());
        let missing = display_text(missing);
        let error = format!(
            "line {line} ends after {last}, without a cell for the column {missing}; if it is no data, add it to {skip_option}"
        );
        return Err(rows.lines_where(|other| other.cells.len() < header.titles.len()).extend_error(error, options));
    }
    let has_name =
        |index: usize| index == 0 && header.has_row_numbers || header.titles.get(index).is_some_and(Option::is_some);
    match row.cells.iter().enumerate().find(|(index, cell)| !cell.is_empty() && !has_name(*index)) {
        Some((index, cell)) => Err(format!(
            "line {line}: {} is in column {}, which has no name in line {}; name the column, or put quotes around \
             cells that contain the separator",
            display_text(cell),
            index + 1,
            header.line
        )),
        None => Ok(()),
    }
}

/// Adds to the `error` about a cell of `row` the other lines whose cell is not of that column's type.
fn with_other_lines(error: String, row: &Record, columns: &[Column], rows: &Rows, options: &ReadOptions) -> String {
    match columns.iter().find(|column| column.value(row.line, cell(row, column)).is_err()) {
        Some(column) if column.is_misfit(cell(row, column)) => {
            rows.lines_where(|other| column.is_misfit(cell(other, column))).extend_error(error, options)
        }
        _ => error,
    }
}

/// A note if the ID is a number. IDs with leading zeros get none, since they are padded to sort as text.
fn note_numeric_id(row: &Record, index: usize) -> Option<String> {
    let id = row.cells.get(index).filter(|id| pattern!("^-?(0|[1-9][0-9]{0,18})$").is_match(id))?;
    Some(format!("line {}: {}", row.line, ids::note(id)))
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
    nest(fields, 0).map_err(|column| {
        column.describe(row.line, cell(row, column), "is given, and so are other fields or elements at its path")
    })
}

/// The JSON of fields whose paths are equal up to `depth`. Errors: a column that conflicts with others on whether a path holds a
/// value, an object or a list.
fn nest(mut fields: Vec<Field<'_>>, depth: usize) -> Result<String, &Column> {
    if fields.len() == 1
        && let Some(field) = fields.pop_if(|field| field.column.path.len() == depth)
    {
        return Ok(field.json);
    }
    let mut members = Vec::new();
    let mut elements = BTreeMap::new();
    for (step, json) in children(fields, depth)? {
        match step {
            Step::Name(name) => members.push([&quote(name), ":", &json].concat()),
            Step::Index(index) => drop(elements.insert(*index, json)),
        }
    }
    let Some(last) = elements.keys().next_back() else { return Ok(format!("{{{}}}", members.join(","))) };
    // Compass writes null as an empty cell.
    let elements: Vec<&str> = (0..=*last).map(|index| elements.get(&index).map_or("null", String::as_str)).collect();
    Ok(format!("[{}]", elements.join(",")))
}

/// The distinct steps that the paths of fields take at `depth`, each with the JSON that it leads to. Errors: as for [`nest`].
fn children(fields: Vec<Field<'_>>, depth: usize) -> Result<Vec<(&Step, String)>, &Column> {
    let mut steps: Vec<&Step> = Vec::with_capacity(fields.len());
    for field in &fields {
        let is_like_first =
            |step: &&Step| steps.first().is_none_or(|first| discriminant(*first) == discriminant(*step));
        steps.push(field.column.path.get(depth).filter(is_like_first).ok_or(field.column)?);
    }
    // No two columns have the same path, so the steps with which paths end are distinct.
    if fields.iter().all(|field| field.column.path.len() == depth + 1) {
        return Ok(steps.into_iter().zip(fields).map(|(step, field)| (step, field.json)).collect());
    }
    let mut by_step: HashMap<&Step, Vec<Field>> = HashMap::new();
    for (step, field) in steps.iter().zip(fields) {
        by_step.entry(step).or_default().push(field);
    }
    let distinct = steps.into_iter().filter_map(|step| by_step.remove_entry(step));
    distinct.map(|(step, inner)| Ok((step, nest(inner, depth + 1)?))).collect()
}
