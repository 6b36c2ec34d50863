// JSON objects as the rows of a table that is safe to open in a spreadsheet, and is read back with the same values.

import { members, typeOf, unquote } from '../json';
import { MAX_DEPTH, isPathPart, joinPath, mark, markInside } from './escape';

/** A column with the JSON text of each row; empty where a row has none. */
export interface FlatColumn {
  path: string[];
  values: string[];
}

/** The members of objects, in the order in which they first appear. */
export function flatColumns(objects: string[]): FlatColumn[] {
  return columnsOf([], objects.map(members));
}

function columnsOf(parent: string[], rows: Map<string, string>[]): FlatColumn[] {
  const names = new Set(rows.flatMap((row) => [...row.keys()]));
  return [...names].flatMap((name) =>
    flatten({ path: [...parent, name], values: rows.map((row) => row.get(name) ?? '') }),
  );
}

/** If a column always holds an object with the same names in the same order, each of them gets its own column. */
function flatten(column: FlatColumn): FlatColumn[] {
  const { path, values } = column;
  if (path.length === MAX_DEPTH || values.some((json) => json && typeOf(json) !== 'object')) return [column];
  const rows = values.map(members);
  const [names = [], ...others] = rows.filter((_, index) => values[index]).map((row) => [...row.keys()]);
  const isUniform = others.every((other) => JSON.stringify(other) === JSON.stringify(names));
  return isUniform && names.length > 0 && [...path, ...names].every(isPathPart) ? columnsOf(path, rows) : [column];
}

/** The header and the rows. With semicolons between the cells, numbers have a decimal comma. */
export function tableLines(objects: string[], separator: string): string[] {
  const columns = flatColumns(objects).map((column) => cellsOf(column, separator === ';' ? ',' : '.'));
  return (columns[0] ?? []).map((first, row) => {
    // In a single column a decimal comma would pass for the separator.
    if (columns.length === 1 && /^[^"]*,/.test(first)) return `"${first}"`;
    return columns.map((cells) => cells[row]).join(separator);
  });
}

function cellsOf({ path, values }: FlatColumn, decimalMark: string): string[] {
  const hasLiterals = values.some((json) => json && !['string', 'null'].includes(typeOf(json)));
  const cell = (json: string): string => {
    if (typeOf(json) === 'string') return textCell(hasLiterals ? `'${unquote(json)}` : mark(unquote(json)));
    return typeOf(json) === 'number' ? json.replace('.', decimalMark) : textCell(json.replace(/[\r\n]/g, ' '));
  };
  return [textCell(mark(joinPath(path))), ...values.map(cell)];
}

function textCell(text: string): string {
  return /[|,;\t"\r\n]|^\s|\s$/.test(text) ? `"${markInside(text).replaceAll('"', '""')}"` : text;
}
