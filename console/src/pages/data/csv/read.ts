// CSV and TSV as documents. What had to be assumed becomes a note; what cannot be decided is refused.
// The command has the same modules in src/cli/csv, and tests/notations/tables.json holds both to the same answers.

import { objectOf } from '../json';
import type { Located } from '../mongosh';
import { refuse } from '../refuse';
import { Column } from './column';
import { MAX_DEPTH, unmark, unmarkInside } from './escape';
import { announcedSeparator, findHeader, findSeparator } from './layout';
import type { ReadOptions, Type } from './options';
import { filled, records, shown, type Row } from './records';

/** A table whose cells are still text. */
export interface Sheet {
  separator: string;
  header: Row;
  /** The names in the header. */
  titles: string[];
  rows: Row[];
}

export function readSheet(text: string, options: ReadOptions, notes: string[]): Sheet {
  const separator = options.separator ?? findSeparator(text);
  const all = [...records(text, separator)].slice(announcedSeparator(text) ? 1 : 0);
  const header = findHeader(all, options.headerLine, notes);
  const titles = header.cells.map((cell) => unmark(unmarkInside(cell)));
  return { separator, header, titles, rows: all.slice(all.indexOf(header) + 1) };
}

export function toDocuments(
  sheet: Sheet,
  declared: Map<string, Type>,
  options: ReadOptions,
  notes: string[],
): Located[] {
  const { header, rows, separator } = sheet;
  const columns = columnsOf(sheet, declared, options, notes);
  for (const row of rows) checkWidth(row, header);
  const last = rows.at(-1) ?? refuse('the file has no rows below its header');
  if (/^((grand )?totals?|sum|summe|gesamt):?$/i.test(filled(last)[0] ?? '')) {
    notes.push(`line ${last.line} looks like a row of totals, but becomes a document, too`);
  }
  notes.push(...Column.decideAll(columns, rows, separator));
  // Between commas, "1,2" may as well be a list.
  if (separator === ',' && !options.decimal && columns.some((column) => column.hasDecimalCommas)) {
    notes.push('numbers are read with decimal commas; if that is wrong, choose the decimal mark');
  }
  return rows.map((row) => {
    const fields = columns.map((column) => ({ column, json: column.value(row) ?? '' })).filter(({ json }) => json);
    return { line: row.line, json: nest(row, fields, 0) };
  });
}

function columnsOf(
  { header, titles }: Sheet,
  declared: Map<string, Type>,
  options: ReadOptions,
  notes: string[],
): Column[] {
  const paths = new Set<string>();
  return titles.flatMap((title, index) => {
    if (!header.cells[index]) return [];
    const isMeant = (field: string): boolean => folded(field) === folded(title) && !titles.includes(field);
    const name = declared.has(title) ? title : ([...declared.keys()].find(isMeant) ?? title);
    if (name !== title) notes.push(`the column ${shown(title)} fills the field ${shown(name)}`);
    const column = new Column(index, name, options.types?.get(title) ?? declared.get(name) ?? 'any', options);
    if (column.path.length > MAX_DEPTH)
      refuse(`line ${header.line}: the name ${shown(name)} has more than ${MAX_DEPTH} parts`);
    const path = JSON.stringify(column.path);
    if (paths.has(path)) refuse(`line ${header.line}: two columns are named ${shown(name)}; rename one`);
    paths.add(path);
    return column;
  });
}

/** Makes "Unit Price", unit_price and unitPrice equal, but not id and _id. */
function folded(name: string): string {
  return name.replace(/(.)[ _-]/g, '$1').toLowerCase();
}

function checkWidth(row: Row, header: Row): void {
  const missing = header.cells.slice(row.cells.length).find(Boolean);
  if (missing) {
    refuse(`line ${row.line} ends after ${shown(filled(row).at(-1))}, without a cell for the column ${shown(missing)}`);
  }
  const unnamed = row.cells.findIndex((cell, index) => cell && !header.cells[index]);
  if (unnamed >= 0) {
    refuse(
      `line ${row.line}: ${shown(row.cells[unnamed])} is in column ${unnamed + 1}, which has no name in line ` +
        `${header.line}; name the column, or put quotes around cells that contain the separator`,
    );
  }
}

/** The JSON of fields whose paths are equal up to `depth`. */
function nest(row: Row, fields: { column: Column; json: string }[], depth: number): string {
  if (fields.length === 1 && fields[0]?.column.path.length === depth) return fields[0].json;
  const byName = new Map<string, typeof fields>();
  for (const field of fields) {
    const name = field.column.path[depth] ?? field.column.refuse(row, 'is given, and so are fields within it');
    byName.set(name, [...(byName.get(name) ?? []), field]);
  }
  return objectOf(Array.from(byName, ([name, inner]) => [name, nest(row, inner, depth + 1)]));
}
