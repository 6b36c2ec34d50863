// What the contract suite does not show of PostgreSQL, MongoDB and Redis: several processes, the neighbours, and bad settings.

import { inspect } from 'node:util';

import { copyStore, JsonText, open } from 'meshstore';
import { describe, expect, onTestFinished, test } from 'vitest';

import { numbered, openForTest } from '../support/backends.js';
import { Cluster, until } from '../support/cluster.js';
import { MongoDbReplicaSet, PASSWORD } from '../support/databases.js';
import { against, codeBlocks, promisedOutput } from '../support/markdown.js';
import { tour } from '../support/tour.js';
import { BACKENDS, node, useServers } from './support.js';

const servers = useServers();
const named = (name) => expect.objectContaining({ name });

/** Four processes create one store at once, and then contend for the same keys in every way. */
async function contend(options) {
  const program = `
    import assert from 'node:assert';
    import { open } from 'meshstore';
    const storage = await open(${JSON.stringify(options)});
    const values = storage.namespace('shared');
    for (let round = 0; round < 8; round += 1) {
      console.log(await values.increment('counter'));
      if ((await storage.set('seat' + round, 1, { overwrite: false })).success) await values.increment('seats');
      await storage.setMany(['a', 'b', 'c'].map((key) => ({ key, value: process.pid + ' ' + round })), { namespace: 'batch' });
      const batch = storage.namespace('batch');
      assert.equal(new Set((await batch.getMany(['a', 'b', 'c'])).values()).size, 1);
      const found = (await batch.query({ and: [] })).map(({ value }) => value);
      assert.deepEqual(found, Array(3).fill(found[0]));
      await storage.transactions.run(async (scope) => {
        const inside = storage.namespace('shared', scope);
        const [debit, credit] = [(await inside.tryGet('debit')) ?? 0, (await inside.tryGet('credit')) ?? 0];
        assert.equal(debit + credit, 0);
        await inside.set('debit', debit - 1);
        await inside.set('credit', credit + 1);
      }, { deadlineMs: 240_000 });
    }
    await storage.close();`;
  const printed = await Promise.all(Array.from({ length: 4 }, () => node(program)));
  expect(new Set(printed.join('').trim().split('\n')).size).toBe(32);
  const totals = await (
    await openForTest(options)
  )
    .namespace('shared')
    .getMany(['counter', 'seats', 'debit', 'credit']);
  expect([...totals.values()]).toEqual([32, 8, -32, 32]);
}

describe.each(BACKENDS)('%s', (backend) => {
  const twoHandles = () => {
    const options = servers[backend].newStore();
    return Promise.all([openForTest(options), openForTest(options)]);
  };

  test('answers like the backend memory', async () => {
    const storage = await openForTest(servers[backend].newStore());
    expect(await tour(storage)).toEqual(await tour(await openForTest({ backend: 'memory' })));
  });

  test('refuses what it says it cannot do', async () => {
    const storage = await openForTest(servers[backend].newStore());
    expect(storage).toMatchObject({ supportsTransactions: true, isDurable: true });
    const calls = {
      supportsIndexes: () => storage.namespace().createIndex('by_age', { field: 'age' }),
      supportsHistory: () => storage.namespaces().create('past', { history: 1 }),
      supportsWatch: () => storage.namespace().watch(),
      supportsCollections: () => storage.collection('shop.orders'),
      supportsMailboxes: () => storage.mailbox('shop'),
      supportsLocks: () => storage.lease(5_000),
    };
    for (const [property, call] of Object.entries(calls)) {
      expect(storage[property]).toBe(false);
      await expect(async () => call()).rejects.toEqual(named('Refused'));
    }
  });

  test('loses and mixes nothing of several processes', () => contend(servers[backend].newStore()));

  test('a slow write gets its turn beside a stream of quick ones', async () => {
    const [quick, slow] = await twoHandles();
    const progress = { isDone: false };
    const stream = (async () => {
      while (!progress.isDone) await quick.namespace().increment('n');
    })();
    await slow
      .namespace()
      .setMany(numbered(1_000, () => 'x'.repeat(1_000)))
      .finally(() => (progress.isDone = true));
    await stream;
    expect(await quick.namespace().count()).toBe(1_001);
  });

  test('writes that share a commit keep their own revisions and errors', async () => {
    const storage = await openForTest(servers[backend].newStore());
    const answers = await Promise.all(
      numbered(600).map(({ value }) => storage.set('k', value, { overwrite: value % 2 === 0 })),
    );
    expect(answers.map(({ success }) => success)).toEqual(answers.map((_, n) => n % 2 === 0));
    expect(new Set(answers.flatMap(({ revision }) => revision ?? [])).size).toBe(300);
  });

  test('keeps any key, in the order of its bytes', async () => {
    const values = (await openForTest(servers[backend].newStore())).namespace("principal://a/b:'c");
    const keys = ['\0', '\0\0', '$where', "'; DROP TABLE x; --", 'B', '\\x00', 'a', 'a\0', 'a ', 'é'.repeat(512)];
    keys.push('\ud7ff', '\ue000', '\ufeffa', '\uffff', '😀', '\u{10ffff}', '\u{10ffff}a');
    await values.setMany(keys.toReversed().map((key) => ({ key, value: key })));
    expect([...(await values.getMany(keys)).values()]).toEqual(keys);
    expect(await values.list()).toEqual(keys);
    for (const prefix of ['\0', 'a', '\ud7ff', '\uffff', '\u{10ffff}']) {
      expect(await values.list({ pattern: `${prefix}*` })).toEqual(keys.filter((key) => key.startsWith(prefix)));
    }
  });

  test('another handle continues a cursor at its revision, until the namespace is cleared', async () => {
    const [one, other] = (await twoHandles()).map((storage) => storage.namespace());
    const entries = numbered(1_000, (n) => (n === 900 ? 'large'.repeat(9_000) : n));
    await one.setMany(entries);
    const { nextCursor: cursor } = await one.queryPage({ and: [] }, { limit: 1 });
    await one.deleteMany(entries.slice(400).map(({ key }) => key));
    await one.setMany(entries.map(({ key }, n) => ({ key: n % 2 ? key : `${key}+`, value: 'later' })));
    const { items } = await other.queryPage({ and: [] }, { cursor, limit: 1_000 });
    expect(items.map(({ key, value }) => ({ key, value }))).toEqual(entries.slice(1));
    await one.clear();
    await expect(other.queryPage({ and: [] }, { cursor })).rejects.toEqual(named('ViewTooOld'));
  });

  test.each([
    ['a key that was missing', (values) => values.has('new'), 'TransactionAborted'],
    ['a count', (values) => values.count(), 'TransactionAborted'],
    [
      'a failed condition',
      (values) => values.delete('new', { condition: { exists: true } }).catch(String),
      'TransactionAborted',
    ],
    ['another key', (values) => values.has('unrelated'), undefined],
  ])('a transaction that relied on %s', async (_, read, error) => {
    const [one, other] = await twoHandles();
    const { transactionId } = await one.transactions.begin();
    await other.namespace().set('new', 1);
    await read(one.namespace('default', { transactionId }));
    await one.set('result', 1, { transactionId });
    expect((await one.commit(transactionId)).error?.name).toBe(error);
    expect(await other.namespace().count()).toBe(error ? 1 : 2);
  });

  test('a transaction builds on its own writes, and ends with its timeout', async () => {
    const [one, other] = await twoHandles();
    const body = async (scope) => {
      const values = one.namespace('default', scope);
      await values.set('k', 1);
      await other.namespace().set('theirs', 1);
      expect([await values.list(), await values.count()]).toEqual([['k', 'theirs'], 2]);
      await values.set('k', 2, { condition: { revision: (await values.getEntry('k')).info.revision } });
      await values.increment('k');
    };
    await one.transactions.run(body, { isolation: 'read-committed' });
    expect(await other.get('k')).toMatchObject({ data: 3, info: { version: 1 } });
    const { transactionId } = await one.transactions.begin({ timeoutMs: 1 });
    const error = await until('the timeout', async () => (await one.has('k', { transactionId })).error);
    expect(error.name).toBe('TransactionAborted');
  });

  test('an increment keeps the time to live, and an expired value is gone for every call at once', async () => {
    const storage = await openForTest(servers[backend].newStore());
    await storage.createNamespace('cache', { maxEntries: 2 });
    const cache = storage.namespace('cache');
    await cache.increment('lasting', 1, { ttlMs: 3_600_000 });
    await cache.increment('lasting');
    expect(await cache.timeToLive('lasting')).toBeGreaterThan(0);
    await cache.set('brief', 7, { ttlMs: 1, metadata: { a: 1 } });
    await until('the expiry', async () => !(await cache.has('brief')));
    expect([await cache.list(), await cache.count(), await cache.count({ and: [] })]).toEqual([['lasting'], 1, 1]);
    await cache.set('instead', 1);
    await expect(cache.increment('brief')).rejects.toEqual(named('QuotaExceeded'));
    await cache.delete('instead');
    expect(await cache.increment('brief')).toBe(1);
    expect(await cache.getMetadata('brief')).toEqual({ metadata: {}, info: expect.objectContaining({ version: 1 }) });
  });

  test('leaves other data alone', async () => {
    const server = servers[backend];
    await server.plant('theirs');
    await expect(open({ ...server.newStore(), name: 'theirs' })).rejects.toThrow('belongs to another program');
    const [kept, cleared] = [await openForTest(server.newStore()), await openForTest(server.newStore())];
    for (const storage of [kept, cleared]) await storage.namespace().set('k', 1);
    await cleared.namespaces().clearAll();
    expect([await kept.namespace().get('k'), await server.keysOf('theirs')]).toEqual([1, ['theirs']]);
    expect((await server.keysOf(cleared._config.options.name)).filter((key) => key.startsWith('d/'))).toEqual([]);
  });

  test('shows no password', async () => {
    const server = servers[backend];
    const failure = (url) => open({ ...server.newStore(), url }).catch((error) => error);
    const errors = [
      await failure(server.url({ password: 'hunter-3' })),
      await failure(server.url({ user: 'hunter', password: 'hunter' })),
      await failure(
        server
          .url()
          .replace(/:hunter.*@/, ':@')
          .replace('app:@', backend === 'postgresql' ? 'app@' : ''),
      ),
      await failure(server.url().replace(encodeURIComponent(PASSWORD), PASSWORD)),
      await failure(server.url({ port: 'none' })),
    ];
    expect(errors.map(({ name }) => name)).toEqual([
      ...Array(3).fill('Unauthenticated'),
      ...Array(2).fill('InvalidArgument'),
    ]);
    const storage = await openForTest(server.newStore());
    expect(inspect([errors, storage], { depth: null, showHidden: true }) + JSON.stringify(storage)).not.toContain(
      'hunter',
    );
  });
});

test.each(['postgresql', 'redis'])('an open store in %s does not keep the process alive', async (backend) => {
  const opening = `(await import('meshstore')).open(${JSON.stringify(servers[backend].newStore())})`;
  expect(await node(`console.log((await (await ${opening}).set('k', 1)).success)`)).toBe('true\n');
});

test('processes contend rightly in a PostgreSQL that is serializable by default', () => {
  const options = servers.postgresql.newStore();
  return contend({ ...options, url: `${options.url}?options=--default_transaction_isolation%3Dserializable` });
});

test('processes contend rightly in a replica set of MongoDB', async () => {
  const server = await MongoDbReplicaSet.start();
  onTestFinished(() => server.stop());
  await contend(server.newStore());
});

test('a user of PostgreSQL who may only read is told so', async () => {
  const server = servers.postgresql;
  const options = server.newStore();
  await (await openForTest(options)).set('k', 1);
  await server.send(`CREATE USER reader PASSWORD '${PASSWORD}'; GRANT SELECT ON ${options.name} TO reader`);
  const reader = await openForTest({ ...options, url: server.url({ user: 'reader' }) });
  expect([(await reader.set('k', 2)).error.name, (await reader.get('k')).data]).toEqual(['PermissionDenied', 1]);
});

test('a full Redis refuses writes, but takes deletions', async () => {
  const storage = await openForTest(servers.redis.newStore());
  await storage.setMany(numbered(3));
  await servers.redis.send('CONFIG', 'SET', 'maxmemory', '1');
  onTestFinished(() => servers.redis.send('CONFIG', 'SET', 'maxmemory', '0'));
  const answers = await Promise.all([storage.set('a', 1), storage.set('b', 1), storage.delete('k0000')]);
  expect(answers.map(({ error }) => error?.name)).toEqual(['QuotaExceeded', 'QuotaExceeded', undefined]);
  expect((await storage.list()).keys).toEqual(['k0001', 'k0002']);
  expect((await storage.clear()).success).toBe(true);
});

test('a store moves through all three and back, and is told what they cannot hold', async () => {
  const first = await openForTest({ backend: 'memory' });
  const exact = new JsonText('{ "n": 18446744073709551615 }');
  await first.namespaces().create('people', { history: 2, maxEntries: 2_000 });
  await first.namespace('people').createIndex('by_age', { field: 'age' });
  await first.namespace('people').setMany(numbered(1_000));
  await first.namespace('people').set('ada', exact, { metadata: exact, ttlMs: 3_600_000 });
  const omitted = [];
  let source = first;
  for (const options of [...BACKENDS.map((backend) => servers[backend].newStore()), { backend: 'memory' }]) {
    const target = await openForTest(options);
    const report = await copyStore(source, target);
    expect(report).toMatchObject({ equal: true, copied: 1_001 });
    omitted.push(...report.omitted.map(({ message }) => message));
    source = target;
  }
  expect(omitted).toEqual([
    'the older versions in people: postgresql keeps no history',
    'the index by_age of people: postgresql has no indexes',
  ]);
  expect(await source.get('ada', { namespace: 'people', raw: true, includeMetadata: true })).toMatchObject({
    data: exact,
    metadata: exact,
  });
});

test('the examples of the guide print what they say', async () => {
  const cluster = await Cluster.start();
  onTestFinished(() => cluster.stop());
  const blocks = codeBlocks(new URL('../../../../docs/guides/backends.md', import.meta.url), 'js');
  expect(blocks).toHaveLength(2);
  for (const { code } of blocks) {
    expect(await node(against(cluster, code), { DATABASE_URL: servers.postgresql.url() })).toBe(promisedOutput(code));
  }
});
