// Cuts a text into rows and cells, by RFC 4180 with any kind of line end. Spaces around a cell are dropped unless they are
// within its quotes.

import { refuse } from '../refuse';

export interface Row {
  /** The line in which it begins. */
  line: number;
  /** The line after it. */
  nextLine: number;
  cells: string[];
}

export const filled = (row: Row): string[] => row.cells.filter(Boolean);

/** A cell or a name in a message. */
export function shown(text = ''): string {
  return `"${text.length > 80 ? `${text.slice(0, 80)}…` : text}"`;
}

/** The rows of a text, without the empty ones. */
export function* records(text: string, separator: string): Generator<Row> {
  const ends = [separator, '\r', '\n', undefined];
  let at = 0;
  let line = 1;
  const unquoted = (): string => {
    const from = at;
    while (!ends.includes(text[at])) at += 1;
    return text.slice(from, at).replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, '');
  };
  const cell = (): string => {
    while (text[at] === ' ') at += 1;
    if (text[at] !== '"') return unquoted();
    let end = text.indexOf('"', at + 1);
    while (end >= 0 && text[end + 1] === '"') end = text.indexOf('"', end + 2);
    if (end < 0) refuse(`line ${line}: a quote is never closed`);
    const content = text.slice(at + 1, end);
    at = end + 1;
    if (unquoted()) refuse(`line ${line}: text follows a closing quote; within quotes, write a quote twice`);
    line += content.match(/\r\n?|\n/g)?.length ?? 0;
    return content.replaceAll('""', '"');
  };
  while (at < text.length) {
    const firstLine = line;
    const cells = [cell()];
    while (text[at] === separator) {
      at += 1;
      cells.push(cell());
    }
    at += text.startsWith('\r\n', at) ? 2 : 1;
    line += 1;
    if (cells.some(Boolean)) yield { line: firstLine, nextLine: line, cells };
  }
}
