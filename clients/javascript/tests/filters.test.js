import { readFileSync } from 'node:fs';

import { expect, test } from 'vitest';

import { onBackends } from './support/backends.js';

function native(_, value) {
  const { $date, $regularExpression: pattern } = value ?? {};
  if ($date) return new Date($date);
  return pattern ? new RegExp(pattern.pattern, pattern.options) : value;
}

const table = readFileSync(new URL('../../../tests/notations/filters.json', import.meta.url), 'utf8');
const { values, cases } = JSON.parse(table, native);

onBackends(
  (store) => {
    test('a filter means the same in namespaces and collections', async () => {
      const namespace = store().namespace('filters');
      const collection = store().collection('filters');
      await collection.declare();
      await namespace.setMany(Object.entries(values).map(([key, value]) => ({ key, value })));
      await collection.insertMany(Object.entries(values).map(([_id, value]) => ({ _id, ...value })));
      for (const { filter, matches } of cases) {
        const keys = (await namespace.query(filter)).map(({ key }) => key);
        const ids = (await collection.find(filter).toArray()).map(({ _id }) => _id);
        expect({ filter, keys, ids }).toEqual({ filter, keys: matches, ids: matches });
      }
    });
  },
  ['memory', 'native', 'connect'],
);
