// What holds on every backend for numbers and dates that other languages have written.

import { JsonText } from 'meshstore';
import { expect, test } from 'vitest';

const ID = 1234567890123456789n;
export const FOREIGN = String.raw`{"id":${ID},"price":19.90E-0,"long":0.12345678901234567891,"lines":[{"rate":1.0},{"rate":1}],"day":"2026\u002d01-31","at":"2026\u002d01-31T12:00:00.000001Z","n":1}`;

/** `store` is a function that returns an open store. */
export function testExactValues(store) {
  test('an integer beyond 2^53 is a bigint, and a number stays a number', async () => {
    const values = store().namespace('integers');
    const value = { id: ID, low: -(2n ** 53n), safe: 2 ** 53 - 1, float: 2 ** 60, text: `:${ID}`, [ID]: [1e21] };
    await values.set('a', value);
    await values.set('b', { id: ID + 1n });
    expect(await values.get('a')).toStrictEqual(value);
    const keys = async (operator) => (await values.query({ field: 'id', operator, value: ID })).map(({ key }) => key);
    expect([await keys('eq'), await keys('gt')]).toEqual([['a'], ['b']]);
    await values.increment('counter', ID);
    expect(await values.increment('counter')).toBe(ID + 1n);
  });

  test('a value that is written back changes only in the edited field', async () => {
    const raw = store().namespace('foreign', { raw: true });
    const values = () => store().namespace('foreign');
    await raw.set('k', new JsonText(FOREIGN));
    await values().set('k', { ...(await values().get('k')), n: 2 });
    await values().setMany([{ key: 'k', value: { ...(await values().get('k')), n: 3 } }]);
    expect((await raw.get('k')).text).toBe(FOREIGN.replace('"n":1', '"n":3'));
    await values().set('k', { price: 20, day: 'soon' });
    expect((await raw.get('k')).text).toBe('{"price":20,"day":"soon"}');
  });

  test('a date in a condition tree is compared by time', async () => {
    const events = store().namespace('times');
    const times = {
      a: '2026-01-31T12:00:00Z',
      b: '2026-02-01T01:00:00.0+13:00',
      c: '2026-01-31T13:00:00+02:00',
      d: '2026-01-31T12:00:00.000001Z',
      e: '2026-03-01',
      f: 'soon',
    };
    await events.setMany(Object.entries(times).map(([key, at]) => ({ key, value: { at, all: [at] } })));
    const noon = new Date(times.a);
    for (const [field, operator, value, keys] of [
      ['at', 'eq', noon, 'ab'],
      ['at', 'ne', noon, 'cdef'],
      ['at', 'gt', noon, 'de'],
      ['at', 'gt', { $date: times.b }, 'd'],
      ['at', 'lte', noon, 'abc'],
      ['at', 'in', ['soon', noon], 'abf'],
      ['at', 'nin', ['soon', noon], 'cde'],
      ['all', 'contains', noon, 'ab'],
      ['at', 'eq', times.a, 'a'],
    ]) {
      const found = await events.query({ field, operator, value });
      expect(found.map(({ key }) => key).join(''), operator).toBe(keys);
    }
  });
}
