// Increments and times to live, and transactions that compete for one number.

import { Refused, TransactionAborted } from 'meshstore';
import { expect, test } from 'vitest';

import { onBackends, take } from './support/backends.js';
import { until } from './support/cluster.js';

const HOUR_MS = 3_600_000;

onBackends(suite, ['memory', 'sqlite', 'native']);

function suite(store) {
  test('increments are atomic and exact, and a watch sees them', async () => {
    const counters = store().namespace('counters');
    const sums = await Promise.all(Array.from({ length: 30 }, () => counters.increment('hits')));
    expect(new Set(sums)).toEqual(new Set(Array.from({ length: 30 }, (_, n) => n + 1)));
    const watch = counters.watch({ key: 'price' });
    await watch.started;
    await counters.increment('price', 0.1);
    expect(await store().increment('price', 0.2, { namespace: 'counters' })).toEqual({ success: true, data: 0.3 });
    expect(await take(watch, 2)).toMatchObject([{ value: 0.1 }, { value: 0.3 }]);
    await counters.set('word', '1');
    await expect(counters.increment('word')).rejects.toThrow(Refused);
  });

  test('a value lives for its own time, or for that of its call', async () => {
    const values = store().namespace();
    await values.setMany(
      [
        { key: 'brief', value: 1, ttlMs: 1 },
        { key: 'long', value: 1 },
      ],
      { ttlMs: HOUR_MS },
    );
    for (const ttlMs of [HOUR_MS, 9 * HOUR_MS]) await values.increment('window', 1, { ttlMs });
    for (const key of ['long', 'window']) expect(Math.ceil((await values.timeToLive(key)) / HOUR_MS)).toBe(1);
    await values.set('long', 2);
    expect(await store().timeToLive('long')).toEqual({ success: true, ttlMs: null });
    await until('the expiry', async () => !(await values.has('brief')));
    expect((await store().timeToLive('brief')).error.name).toBe('NotFound');
  });

  test('run goes on until each of many rivals has committed', async () => {
    const add = async (scope) => {
      const values = store().namespace('rivals', scope);
      await values.set('n', ((await values.tryGet('n')) ?? 0) + 1);
    };
    await Promise.all(Array.from({ length: 30 }, () => store().transactions.run(add, { deadlineMs: 60_000 })));
    expect(await store().namespace('rivals').get('n')).toBe(30);
  });

  test('run gives up at its deadline', async () => {
    const alwaysOvertaken = async (scope) => {
      const values = store().namespace('overtaken', scope);
      const seen = await values.tryGet('n');
      await store().namespace('overtaken').increment('n');
      await values.set('seen', seen ?? 0);
    };
    await expect(store().transactions.run(alwaysOvertaken, { deadlineMs: 200 })).rejects.toThrow(TransactionAborted);
  });
}
