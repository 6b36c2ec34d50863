// Finds the separator and the header of a table, from its first rows.

import { refuse } from '../refuse';
import { looksNumeric } from './numbers';
import { filled, records, shown, type Row } from './records';

/** Of two that fit equally well the later one is taken, since it is rarer within cells. */
const SEPARATORS = ['|', ',', ';', '\t'];
const SAMPLE_ROWS = 50;

/** Excel's first line `sep=;`. */
export function announcedSeparator(text: string): string | undefined {
  return /^sep=([,;|\t])[\r\n]/.exec(text)?.[1];
}

export function findSeparator(text: string): string {
  const scores = SEPARATORS.map((separator) => regularRows(text, separator));
  return announcedSeparator(text) ?? SEPARATORS[scores.lastIndexOf(Math.max(1, ...scores))] ?? ',';
}

/** The largest number of rows that this separator cuts into equally many cells. */
function regularRows(text: string, separator: string): number {
  const sample: Row[] = [];
  try {
    for (const row of records(text, separator)) if (sample.push(row) === SAMPLE_ROWS) break;
  } catch {
    // With a wrong separator, quotes seem misplaced. The rows before that place still count.
  }
  return Math.max(0, ...sample.filter(({ cells }) => cells.length > 1).map((row) => countAlike(sample, row)));
}

function countAlike(rows: Row[], row: Row): number {
  return rows.filter(({ cells }) => cells.length === row.cells.length).length;
}

export function findHeader(rows: Row[], headerLine: number | undefined, notes: string[]): Row {
  if (headerLine !== undefined) {
    const chosen = rows.find(({ line }) => line === headerLine);
    return chosen ?? refuse(`no row begins in line ${headerLine}, where the header should be`);
  }
  const titles = countTitles(rows.slice(0, SAMPLE_ROWS));
  const header = rows[titles] ?? refuse('the file is empty');
  const number = header.cells.find(looksNumeric);
  if (number) {
    refuse(
      `line ${header.line} has the number ${shown(number)}, so it may not be the header: add a row with the names of ` +
        'the columns, or enter the header line',
    );
  }
  if (titles > 0) notes.push(`line ${header.line} is taken as the header, and all above it is skipped`);
  return header;
}

/** How many rows stand above the header: those that are much narrower than the table, or narrower and set apart from it. */
function countTitles(rows: Row[]): number {
  const width = (row: Row): number => filled(row).length;
  const widest = Math.max(0, ...rows.filter((row) => countAlike(rows, row) > 1).map(width));
  const narrower = rows.findIndex((row) => width(row) >= widest);
  const above = rows[narrower - 1];
  const isSetApart = above && rows[narrower]?.line !== above.nextLine && width(above) <= 2;
  return isSetApart ? narrower : rows.findIndex((row) => width(row) * 2 > widest);
}
