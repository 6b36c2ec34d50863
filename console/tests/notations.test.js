// The examples of mongosh's notation and of tables, which the command passes, too.

import { expect, test } from 'vitest';

import mongosh from '../../tests/notations/mongosh.json';
import tables from '../../tests/notations/tables.json';
import { closeBrackets } from '../src/pages/data/completion';
import { tableLines } from '../src/pages/data/csv/write';
import { parseFile } from '../src/pages/data/importFile';
import { parseDocuments, toJson } from '../src/pages/data/mongosh';
import { formatOrder, parseOrder, parseProjection } from '../src/pages/data/querySyntax';

function orRefused(parse) {
  try {
    return parse();
  } catch (error) {
    if (error.name !== 'ConnectError') throw error;
    return 'refused';
  }
}

function expectToComeBack(...original) {
  for (const separator of [',', ';', '\t']) {
    const text = tableLines(original, separator).join('\r\n');
    const { documents, error } = parseFile('table.csv', Buffer.from(text), '', {});
    expect(error ?? documents.map(({ json }) => json), text).toEqual(original);
  }
}

test.each(mongosh.values)('%s becomes JSON', (typed, json) => {
  expect(toJson('filter', closeBrackets(typed))).toBe(json);
});

test.each(mongosh.mistakes)('%s is refused', (typed, part) => {
  expect(() => toJson('filter', typed)).toThrow(part);
});

test.each(mongosh.sorts)('the sort order %s', (typed, expected) => {
  expect(orRefused(() => formatOrder(parseOrder(typed)))).toBe(expected);
});

test.each(mongosh.projections)('the projection %s', (typed, expected) => {
  const describe = ({ include, exclude }) => `only [${include}] without [${exclude}]`;
  expect(orRefused(() => describe(parseProjection(typed)))).toBe(expected);
});

test.each(['{"a":\n 1.0}\n{b: 2}', '[{"a":\n 1.0},\n{b: 2}]'])('documents keep their text and line: %j', (text) => {
  expect(parseDocuments(text)).toEqual([
    { line: 1, json: '{"a":\n 1.0}' },
    { line: 3, json: '{"b":2}' },
  ]);
});

test.each(Object.entries(tables.read))('reading %s', (_, example) => {
  const { text, bytes, fields, options = {}, documents = [], notes = [], error } = example;
  const file = parseFile(
    'table.csv',
    bytes ? Buffer.from(bytes, 'latin1') : Buffer.from(text),
    JSON.stringify({ fields }),
    {
      ...options,
      headerLine: options['header-line'] && Number(options['header-line']),
      utcOffset: options['utc-offset'],
      types: options.type && new Map([options.type.split('=')]),
    },
  );
  expect(file.error).toEqual(error && expect.stringContaining(error));
  expect(file.documents.map(({ json }) => json)).toEqual(documents);
  expect(file.notes).toEqual(notes.map((part) => expect.stringContaining(part)));
});

test.each(Object.entries(tables.write))('writing: %s', (_, { documents, separator, lines }) => {
  expect(tableLines(documents, separator)).toEqual(lines);
  expectToComeBack(...documents);
});

test.each(tables.delicate)('%s comes back beside any other value, and as a name', (one) => {
  for (const other of tables.delicate) expectToComeBack(`{"_id":"a","v":${one}}`, `{"_id":"b","v":${other}}`);
  if (!one.startsWith('"')) return;
  expectToComeBack(`{"_id":${one},${one}:{${one}:1}}`);
  expectToComeBack(`{"_id":"a",${one}:1}`);
});
