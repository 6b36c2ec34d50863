// The marks that keep text text, each with its inverse.
//
// An apostrophe goes before a text that a spreadsheet or our reader would take for something else. The reader removes it only
// where the writer would have put it, so 't Hooft keeps its own.

import { jsonError, pathPart } from '../json';
import { looksNumeric } from './numbers';

/** Most parts in the name of a column. */
export const MAX_DEPTH = 32;

/** The JSON of a cell that is a boolean, a list or an object. */
export function literal(text: string): string | undefined {
  if (/^(true|false)$/i.test(text)) return text.toLowerCase();
  return /^[[{]/.test(text) && !jsonError(text) ? text : undefined;
}

function needsMark(whole: string): boolean {
  const text = whole.replace(/^'+/, '').trim();
  return ['', 'null'].includes(text) || /^[\s"]*[-=+@－＝＋＠]/.test(text) || looksNumeric(text) || !!literal(text);
}

export function mark(text: string): string {
  return needsMark(text) ? `'${text}` : text;
}

export function unmark(cell: string): string {
  return cell.startsWith("'") && needsMark(cell) ? cell.slice(1) : cell;
}

/** Marks formulas within a cell. A spreadsheet that expects semicolons starts a cell after each, and after each line break. */
export function markInside(cell: string): string {
  return cell.replace(/([;\r\n])('*[ \t"]*[-=+@－＝＋＠])/g, "$1'$2");
}

export function unmarkInside(cell: string): string {
  return cell.replace(/([;\r\n])'('*[ \t"]*[-=+@－＝＋＠])/g, '$1$2');
}

/** Whether a name may stand beside a dot of a path. So the dots in "No." and "excl. VAT" make no path. */
export function isPathPart(name: string): boolean {
  return !/^$|^ | $/.test(name);
}

/** The name of the column for a field. */
export function joinPath(path: string[]): string {
  const [name = ''] = path;
  return path.length === 1 && splitPath(name)[0] === name ? name : path.map(pathPart).join('.');
}

export function splitPath(column: string): string[] {
  const path = [''];
  for (const [character, escaped] of column.matchAll(/\\([.\\])|[^]/g)) {
    path.push(character === '.' ? '' : path.pop() + (escaped ?? character));
  }
  return path.every(isPathPart) ? path : [path.join('.')];
}
