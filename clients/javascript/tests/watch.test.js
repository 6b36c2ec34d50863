import { setTimeout as sleep } from 'node:timers/promises';

import { InvalidArgument, NoLongerCovered, open, Refused } from 'meshstore';
import { expect, onTestFinished, test, vi } from 'vitest';

import { onBackends, openForTest, take } from './support/backends.js';

onBackends((store, backend) => {
  test('a watch shows the changes of its keys, and nothing of refused writes', async () => {
    const users = store().namespace('users');
    const watch = users.watch({ prefix: 'a' });
    await watch.started;
    const { revision } = await users.set('ada', 1);
    await users.set('bob', 1);
    await users.set('ada', 9, { overwrite: false }).catch(() => {});
    await users.setMetadata('ada', { seen: true });
    await users.delete('absent');
    await users.set('ada', 2);
    await users.delete('ada');
    await users.set('abe', 3);
    const cleared = await users.clear();
    expect(await take(watch, 5)).toEqual([
      { type: 'set', key: 'ada', value: 1, revision },
      { type: 'set', key: 'ada', value: 2, previous: 1, revision: revision + 3n },
      { type: 'delete', key: 'ada', previous: 2, revision: revision + 4n },
      { type: 'set', key: 'abe', value: 3, revision: revision + 5n },
      { type: 'clear', revision: cleared },
    ]);
  });

  test('a watch that starts among writes shows each value once and in order', async () => {
    const numbers = store().namespace('numbers');
    const write = (from) => Array.from({ length: 100 }, (_, n) => numbers.set(`n${from + n}`, from + n));
    const before = write(0);
    const watch = numbers.watch({ current: true });
    await Promise.all([...before, ...write(100)]);
    await numbers.set('zz', 200);
    const changes = await take(watch, 201);
    expect(new Set(changes.map(({ value }) => value)).size).toBe(201);
    expect(changes.every(({ revision }, n) => n === 0 || revision >= changes[n - 1].revision)).toBe(true);
  });

  test('a transaction appears at its commit, even if it began before the watch', async () => {
    const storage = store();
    const kept = await storage.transactions.begin();
    const dropped = await storage.transactions.begin();
    const within = ({ transactionId }) => storage.namespace('default', { transactionId });
    await within(kept).set('a', 1);
    const watch = storage.namespace().watch();
    await watch.started;
    await within(dropped).set('x', 0);
    await storage.transactions.rollback(dropped.transactionId);
    await within(kept).set('b', 2);
    expect(() => within(kept).watch()).toThrow(Refused);
    const revision = await storage.transactions.commit(kept.transactionId);
    expect(await take(watch, 2)).toEqual([
      { type: 'set', key: 'a', value: 1, revision },
      { type: 'set', key: 'b', value: 2, revision },
    ]);
  });

  test('clearing all namespaces spares etcd, and tells its watchers nothing', async () => {
    const storage = store();
    const keys = storage.namespace('etcd');
    await keys.set('pod', 1);
    const watch = keys.watch();
    await watch.started;
    await storage.namespaces().clearAll();
    const { revision } = await keys.set('next', 2);
    expect(await take(watch, 1)).toEqual([{ type: 'set', key: 'next', value: 2, revision }]);
    expect(await keys.get('pod')).toBe(1);
  });

  test('a watch shows the expiry of values that were written before and after its start', async () => {
    const sessions = store().namespace('sessions');
    await sessions.set('s*old', 1, { ttlMs: 2_000 });
    const watch = sessions.watch({ prefix: 's*', current: true });
    await watch.started;
    await sessions.set('s*kept', 2, { ttlMs: 1_000 });
    await sessions.set('s*kept', 3);
    await sessions.set('s*new', 4, { ttlMs: 2_000 });
    const changes = await take(watch, 6);
    const deleted = changes.filter(({ type }) => type === 'delete').map(({ key, previous }) => [key, previous]);
    expect(Object.fromEntries(deleted)).toEqual({ 's*old': 1, 's*new': 4 });
  });

  test('only a cluster begins after a revision', async () => {
    const log = store().namespace('log');
    const { revision } = await log.set('k', 1);
    await log.set('k', 2);
    const first = await take(log.watch({ key: 'k', after: revision }), 1).catch((error) => error);
    const isCluster = backend === 'native' || backend === 'connect';
    expect(first).toEqual(isCluster ? [expect.objectContaining({ value: 2 })] : expect.any(Refused));
  });

  test('a watch that cannot start throws in its loop', async () => {
    await expect(take(store().namespace('a/b').watch())).rejects.toThrow(InvalidArgument);
  });

  test('close, a signal and the end of the store each end a loop that waits', async () => {
    const quiet = store().namespace('quiet');
    const stop = new AbortController();
    const watches = [quiet.watch(), quiet.watch({ signal: stop.signal }), quiet.watch()];
    const loops = watches.map((watch) => take(watch));
    await Promise.all(watches.map((watch) => watch.started));
    for (const [n, end] of [() => watches[0].close(), () => stop.abort(), () => store().close()].entries()) {
      await end();
      expect(await loops[n]).toEqual([]);
    }
  });
});

test('a local watch shows an expiry once, also if a write comes before its timer', async () => {
  const values = (await openForTest({ backend: 'memory' })).namespace();
  const watch = values.watch({ key: 'k' });
  await watch.started;
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => vi.useRealTimers());
  await values.set('k', 1, { ttlMs: 1_000 });
  while ((await values.tryGet('k')) === 1) await sleep(20);
  await values.set('k', 2);
  vi.runOnlyPendingTimers();
  await values.set('k', 3);
  expect((await take(watch, 4)).map(({ type, value, previous }) => [type, value, previous])).toEqual([
    ['set', 1, undefined],
    ['delete', undefined, 1],
    ['set', 2, undefined],
    ['set', 3, 2],
  ]);
});

test('a local watch that is not read ends with an error, after what it has kept', { tags: 'second-tier' }, async () => {
  const values = (await open({ backend: 'memory' })).namespace();
  const watch = values.watch();
  await watch.started;
  for (let n = 0; n < 10_010; n += 1) await values.set('k', n);
  const seen = [];
  const reading = async () => {
    for await (const { value } of watch) seen.push(value);
  };
  await expect(reading()).rejects.toThrow(NoLongerCovered);
  expect(seen.length).toBeGreaterThan(9_990);
  expect(seen.every((value, n) => value === n)).toBe(true);
});
