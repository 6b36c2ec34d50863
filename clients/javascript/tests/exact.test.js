// What other languages have written is read exactly, and survives being written back.

import { JsonText } from 'meshstore';
import { arrayContains, database, eq, integer, jsonb, pgTable, timestamp } from 'meshstore/data';
import { expect, test } from 'vitest';

import { onBackends } from './support/backends.js';
import { FOREIGN, testExactValues } from './support/exact.js';

onBackends(suite, ['memory', 'native']);

function suite(store) {
  testExactValues(store);

  test('a document that is replaced changes only in the edited field', async () => {
    const orders = store().collection('orders');
    await orders.declare({ schema: { fields: { due: { type: 'datetime' } } } });
    const stored = `{"_id":"a","due":"2026-01-31T13:00:00+01:00",${FOREIGN.slice(1)}`;
    await orders.insert(new JsonText(stored));
    await orders.replace('a', { ...(await orders.get('a')), n: 2 });
    const order = await orders.findOne({ id: 1234567890123456789n });
    await orders.bulkWrite([{ replaceOne: { filter: { n: 2 }, replacement: { ...order, n: 3 } } }]);
    expect((await store().collection('orders', { raw: true }).get('a')).text).toBe(stored.replace('"n":1', '"n":3'));
  });

  test('tables keep the integers of a JSON column, and compare the elements of an array by time', async () => {
    const logins = pgTable('logins', { id: integer().primaryKey(), data: jsonb(), seen: timestamp().array() });
    const db = database(store());
    await db.createTables({ logins });
    const written = '{"id":1,"data":{"user":1234567890123456789},"seen":["2026-01-31T13:00:00+01:00"]}';
    await store().collection('logins').insert(new JsonText(written));
    const [row] = await db
      .select()
      .from(logins)
      .where(arrayContains(logins.seen, [new Date('2026-01-31T12:00:00Z')]));
    await db
      .update(logins)
      .set({ data: { ...row.data, n: 1 } })
      .where(eq(logins.id, 1));
    expect(await db.select({ data: logins.data }).from(logins)).toEqual([
      { data: { user: 1234567890123456789n, n: 1 } },
    ]);
  });
}
