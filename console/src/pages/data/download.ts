// The shown page as a file. JSON has the stored text; CSV is made safe to open in a spreadsheet.

import { contentJson, gridColumns, type Item, type Source } from './items';
import { objectOf, typeOf, unquote } from './json';

export function asJson(source: Source, items: Item[]): string {
  const lines = items.map(({ key, envelope = [], content }) => {
    if (source.noun === 'document') return contentJson(content);
    const keyName = source.noun === 'message' ? 'id' : 'key';
    const contentName = source.noun === 'message' ? 'content' : 'value';
    return objectOf([[keyName, JSON.stringify(key)], ...envelope, [contentName, contentJson(content)]]);
  });
  return `[\n${lines.join(',\n')}\n]\n`;
}

/** Against CSV injection, an apostrophe goes before a formula: also after a semicolon, where many spreadsheets start a cell. */
function textCell(text: string): string {
  const harmless = text.replace(/(^|;)(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
  return `"${harmless.replaceAll('"', '""')}"`;
}

function cell(json: string | undefined): string {
  if (json === undefined) return '';
  return ['string', 'object', 'list'].includes(typeOf(json)) ? textCell(unquote(json)) : json;
}

export function asCsv(source: Source, items: Item[]): string {
  const columns = gridColumns(source, items);
  const rows = items.map((_, row) => columns.map(({ json }) => cell(json(row))));
  const lines = [columns.map(({ title }) => textCell(title)), ...rows].map((cells) => `${cells.join(',')}\r\n`);
  // Without the byte order mark Excel does not read the file as UTF-8.
  return `\uFEFF${lines.join('')}`;
}

export function download(source: Source, items: Item[], format: 'json' | 'csv'): void {
  const text = format === 'csv' ? asCsv(source, items) : asJson(source, items);
  const type = format === 'csv' ? 'text/csv' : 'application/json';
  const anchor = document.createElement('a');
  anchor.href = URL.createObjectURL(new Blob([text], { type }));
  anchor.download = `${source.name.replace(/[^\w.-]+/g, '_')}.${format}`;
  anchor.click();
  // The browser may read the file later than the click.
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
