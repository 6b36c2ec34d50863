// The shown page as a file. JSON has the stored text; CSV is made safe to open in a spreadsheet.

import { contentJson, grid, type Item, type Source } from './items';
import { objectOf, plain, typeOf } from './json';

export function asJson(source: Source, items: Item[]): string {
  const lines = items.map(({ key, envelope = [], content }) => {
    if (source.noun === 'document') return contentJson(content);
    const [keyName, contentName] = source.noun === 'message' ? ['id', 'content'] : ['key', 'value'];
    return objectOf([[keyName, JSON.stringify(key)], ...envelope, [contentName, contentJson(content)]]);
  });
  return `[\n${lines.join(',\n')}\n]\n`;
}

/** An apostrophe goes before what would be a formula. Also behind a semicolon, where many spreadsheets begin a new cell. */
function textCell(text: string): string {
  const harmless = text.replace(/(^|;)(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
  return `"${harmless.replaceAll('"', '""')}"`;
}

function cell(json: string | undefined): string {
  if (json === undefined) return '';
  return ['string', 'object', 'list'].includes(typeOf(json)) ? textCell(plain(json)) : json;
}

export function asCsv(source: Source, items: Item[]): string {
  const columns = grid(source, items);
  const rows = items.map((_, row) => columns.map(({ json }) => cell(json(row))));
  const lines = [columns.map(({ title }) => textCell(title)), ...rows].map((cells) => `${cells.join(',')}\r\n`);
  // Without the byte order mark Excel does not read the file as UTF-8.
  return `\uFEFF${lines.join('')}`;
}

export function download(source: Source, items: Item[], format: 'json' | 'csv'): void {
  const [text, type] =
    format === 'csv' ? [asCsv(source, items), 'text/csv'] : [asJson(source, items), 'application/json'];
  const anchor = document.createElement('a');
  anchor.href = URL.createObjectURL(new Blob([text], { type }));
  anchor.download = `${source.name.replace(/[^\w.-]+/g, '_')}.${format}`;
  anchor.click();
  // The browser may read the file later than the click.
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
