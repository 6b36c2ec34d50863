// A store leaves Redis its memory, and PostgreSQL its connections.

import { Client } from 'pg';
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { numbered, openForTest } from '../support/backends.js';
import { until } from '../support/cluster.js';
import { PgBouncer } from '../support/databases.js';
import { useServers } from './support.js';

const servers = useServers(['postgresql', 'redis']);

describe('a Redis of 8 MiB', () => {
  const MAX_LOG_BYTES = 2 ** 20;
  const setPolicy = (policy) => servers.redis.send('CONFIG', 'SET', 'maxmemory', '8mb', 'maxmemory-policy', policy);

  beforeEach(async () => {
    await servers.redis.send('FLUSHALL');
    await setPolicy('noeviction');
  });

  async function memoryOf({ name }) {
    const usage = (key) => servers.redis.send('MEMORY', 'USAGE', `{${name}}:${key}`, 'SAMPLES', '0');
    return (await usage('records')) + (await usage('order'));
  }

  test('is not filled by a key that is written again and again', async () => {
    await setPolicy('allkeys-lru');
    await servers.redis.send('SET', 'theirs', 'kept');
    const values = (await openForTest({ ...servers.redis.newStore(), allowEviction: true })).namespace();
    for (let n = 1; n <= 3_000; n += 1) await values.set('session', { n, content: 'x'.repeat(4_000) });
    expect(await values.getEntry('session')).toMatchObject({ value: { n: 3_000 }, info: { version: 3_000 } });
    expect(await servers.redis.send('GET', 'theirs')).toBe('kept');
  });

  test.each([
    { kind: 'small values', bytes: 10, stores: 1, rounds: 3_000 },
    { kind: 'large values', bytes: 50_000, stores: 1, rounds: 100 },
    { kind: 'many writers', bytes: 4_000, stores: 32, rounds: 20 },
  ])('gives an eighth to the undo log, with $kind', async ({ bytes, stores, rounds }) => {
    const options = servers.redis.newStore();
    const writers = await Promise.all(Array.from({ length: stores }, () => openForTest(options)));
    for (let round = 0; round < rounds; round += 1) {
      for (const writer of writers) await writer.namespace().set('k', 'x'.repeat(bytes));
    }
    // The allocator rounds sizes up by as much as a quarter.
    await expect.poll(() => memoryOf(options), { timeout: 10_000 }).toBeLessThan(1.4 * MAX_LOG_BYTES);
    expect(await memoryOf(options)).toBeGreaterThan(MAX_LOG_BYTES / 2);
  });

  test('serves cursors and transactions until the log has outgrown them', async () => {
    const storage = await openForTest(servers.redis.newStore());
    const values = storage.namespace();
    const overwrite = async (times) => {
      for (let n = 0; n < times; n += 1) await values.set('k0001', 'x'.repeat(50_000));
    };
    await overwrite(30);
    await values.setMany(numbered(2));
    const { nextCursor: cursor } = await values.queryPage({ and: [] }, { limit: 1 });
    const begin = () => storage.transactions.begin({ timeoutMs: 300_000 });
    const [early, late] = [await begin(), await begin()];
    const read = ({ transactionId }) =>
      Promise.all([
        values.queryPage({ and: [] }, { cursor }).then(
          ({ items }) => items[0].value,
          ({ name }) => name,
        ),
        storage.get('k0001', { transactionId }).then(({ data, error }) => error?.name ?? data),
      ]);
    await overwrite(15);
    expect(await read(early)).toEqual([1, 1]);
    await overwrite(15);
    expect(await read(late)).toEqual(['ViewTooOld', 'TransactionAborted']);
  });

  test('keeps the entries of a process without a limit until they are older than those that it trims', async () => {
    const options = servers.redis.newStore();
    const limited = (await openForTest(options)).namespace();
    // Like release a2701bd, this store writes entries without an offset.
    await servers.redis.send('CONFIG', 'SET', 'maxmemory', '0');
    const unlimited = (await openForTest(options)).namespace();
    await unlimited.setMany(numbered(2));
    const { nextCursor: cursor } = await unlimited.listPage({ limit: 1 });
    await unlimited.delete('k0001');
    for (let n = 0; n < 10; n += 1) await limited.set('k', 'x'.repeat(50_000));
    expect((await limited.listPage({ cursor })).items).toEqual(['k0001']);
    for (let n = 0; n < 20; n += 1) await limited.set('k', 'x'.repeat(50_000));
    await expect(limited.listPage({ cursor })).rejects.toMatchObject({ name: 'ViewTooOld' });
  });

  test.each([
    { maxmemory: '8mb', policy: 'allkeys-lru', canEvict: true },
    { maxmemory: '8mb', policy: 'allkeys-random', canEvict: true },
    { maxmemory: '8mb', policy: 'volatile-lru', canEvict: false },
    { maxmemory: '8mb', policy: 'noeviction', canEvict: false },
    { maxmemory: '0', policy: 'allkeys-lru', canEvict: false },
  ])('is refused if $policy with $maxmemory can evict the store', async ({ maxmemory, policy, canEvict }) => {
    await servers.redis.send('CONFIG', 'SET', 'maxmemory', maxmemory, 'maxmemory-policy', policy);
    const options = servers.redis.newStore();
    if (canEvict) {
      await expect(openForTest(options)).rejects.toThrow(`maxmemory-policy ${policy}, so it may evict`);
      expect(await servers.redis.send('DBSIZE')).toBe(0);
    }
    const storage = await openForTest({ ...options, allowEviction: canEvict });
    expect(storage.isDurable).toBe(!canEvict);
  });
});

describe('PostgreSQL', () => {
  /** Locks the table, as `VACUUM FULL` does. Returns the function that unlocks it. */
  async function lock({ name }) {
    const client = new Client(servers.postgresql.url());
    await client.connect();
    onTestFinished(() => client.end());
    await client.query(`BEGIN; LOCK TABLE ${name}`);
    return () => client.query('COMMIT');
  }

  /** A store whose connections can be counted. */
  function newStore(settings) {
    const options = servers.postgresql.newStore();
    return { ...options, url: `${options.url}?application_name=${options.name}`, ...settings };
  }

  async function connectionsOf({ name }, condition = 'true') {
    const query = `SELECT FROM pg_stat_activity WHERE application_name = '${name}' AND ${condition}`;
    return (await servers.postgresql.send(query)).length;
  }

  const WAITING = "wait_event_type = 'Lock'";

  test('gets no more connections than the pool has while the table is locked', async () => {
    const options = newStore({ deadlineMs: 500, poolSize: 3 });
    // With a short deadline, a busy machine may need several attempts.
    const storage = await until('a connection', () => openForTest(options).catch(() => false));
    const unlock = await lock(options);
    const errors = [];
    for (let round = 0; round < 10; round += 1) {
      const answers = await Promise.all([storage.set('k', 1), ...numbered(8).map(({ key }) => storage.get(key))]);
      errors.push(...answers.map(({ error }) => error.message));
      expect(await connectionsOf(options, WAITING)).toBeLessThanOrEqual(3);
    }
    expect(errors).toContainEqual(expect.stringMatching(/which may be locked: .*statement timeout/));
    await unlock();
    await until('a write', async () => (await storage.set('k', 2, { overwrite: false })).success);
  });

  test.each([1, 2])('serves all calls with a pool of %i', async (poolSize) => {
    const options = newStore({ poolSize });
    const values = (await openForTest(options)).namespace();
    const unlock = await lock(options);
    const calls = numbered(20).flatMap(({ key }) => [values.increment('n'), values.has(key)]);
    await until('a full pool', async () => (await connectionsOf(options, WAITING)) >= poolSize);
    await unlock();
    await Promise.all(calls);
    expect([await values.get('n'), await connectionsOf(options)]).toEqual([20, poolSize]);
  });

  test('is reached through PgBouncer, whose other clients keep their settings', async () => {
    const pooler = await PgBouncer.start({ upstream: servers.postgresql });
    onTestFinished(() => pooler.stop());
    const values = (await openForTest({ ...servers.postgresql.newStore(), url: pooler.url() })).namespace();
    expect(await values.increment('n')).toBe(1);
    expect(await pooler.send('SHOW statement_timeout')).toEqual([{ statement_timeout: '0' }]);
  });
});
