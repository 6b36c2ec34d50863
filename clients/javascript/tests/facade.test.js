// The facade and the throwing form, on every backend of Node.js. The project's contract suite tests the meaning of each call.

import { AlreadyExists, InvalidArgument, JsonText, open, Refused, Unavailable } from 'meshstore';
import { expect, test } from 'vitest';

import { onBackends } from './support/backends.js';
import { until } from './support/cluster.js';
import { tour } from './support/tour.js';

const tourInMemory = await tour(await open({ backend: 'memory' }));

onBackends((store, backend) => {
  if (backend !== 'memory') {
    test('the answers are those of the backend memory', async () => {
      expect(await tour(store())).toEqual(tourInMemory);
    });
  }

  test('the store has the properties of the contract', () => {
    const isCluster = backend === 'native' || backend === 'connect';
    expect(store()).toMatchObject({
      supportsTransactions: true,
      supportsQuery: true,
      supportsMetadata: true,
      supportsWatch: true,
      supportsCollections: true,
      supportsLocks: isCluster,
      isDurable: backend !== 'memory',
      _storageBackend: expect.any(Object),
      _config: { backend: isCluster ? 'cluster' : backend, options: expect.any(Object) },
    });
  });

  test('a failure has the error, and the fields that the contract demands', async () => {
    const storage = store();
    const place = { namespace: 'no*where' };
    const error = expect.any(InvalidArgument);
    expect(await storage.get('k', place)).toEqual({ success: false, error });
    expect(await storage.has('k', place)).toEqual({ success: false, exists: false, error });
    expect(await storage.getMany(['k'], place)).toEqual({ success: false, data: new Map(), error });
    expect(await storage.list(place)).toEqual({ success: false, keys: [], error });
    expect(await storage.query({ and: [] }, place)).toEqual({ success: false, results: [], error });
    expect(await storage.count(place)).toEqual({ success: false, count: 0, error });
    const results = new Map([['k', { success: false, error }]]);
    expect(await storage.deleteMany(['k'], place)).toEqual({ success: false, results, errors: [error], error });
  });

  test('the throwing form returns values, and revisions as bigint', async () => {
    const users = store().namespace('typed');
    expect(await users.tryGet('ada')).toBeUndefined();
    const { revision } = await users.set('ada', { born: 1815 });
    expect(revision).toBeTypeOf('bigint');
    expect(await users.getEntry('ada')).toMatchObject({ value: { born: 1815 }, info: { revision, version: 1 } });
    await expect(users.set('ada', {}, { overwrite: false })).rejects.toThrow(AlreadyExists);
    await expect(users.get('bob')).rejects.toMatchObject({ name: 'NotFound', details: { kind: 'value' } });
    expect((await users.set('ada', {}, { condition: { revision } })).version).toBe(2);
  });

  test('lists and queries go over all pages', async () => {
    const numbers = store().namespace('pages');
    const keys = Array.from({ length: 2_100 }, (_, n) => String(n).padStart(4, '0'));
    for (let n = 0; n < keys.length; n += 700)
      await numbers.setMany(keys.slice(n, n + 700).map((key) => ({ key, value: +key })));
    expect(await numbers.list()).toEqual(keys);
    expect(await numbers.list({ offset: 50, limit: 1_500 })).toEqual(keys.slice(50, 1_550));
    const found = await numbers.query(
      { field: '$value', operator: 'gte', value: 10 },
      { sort: { field: '$value', order: 'desc' } },
    );
    expect(found.map(({ key }) => key)).toEqual(keys.slice(10).toReversed());
  });

  test('text stays text, bytes stay bytes, and JsonText keeps every digit', async () => {
    const values = store().namespace('exact');
    const hostile = JSON.parse('{"__proto__": {"admin": true}, "html": "</script>\\u0000\\ufeff"}');
    await values.set('__proto__', hostile, { metadata: hostile });
    const entry = await values.getEntry('__proto__', { includeMetadata: true });
    for (const read of [entry.value, entry.metadata]) expect(Object.entries(read)).toEqual(Object.entries(hostile));
    expect({}.admin).toBeUndefined();
    await values.set('bytes', Buffer.from([1, 2]));
    expect(await values.get('bytes')).toStrictEqual(new Uint8Array([1, 2]));
    await values.set('large', new JsonText('{ "n": 18446744073709551615 }'));
    expect((await store().namespace('exact', { raw: true }).get('large')).text).toBe('{ "n": 18446744073709551615 }');
  });

  test('a value that is far too large is certainly not written', async () => {
    const { error } = await store().set('huge', new Uint8Array(20 << 20));
    expect(error).toMatchObject({ name: 'InvalidArgument', mayHaveApplied: false });
  });

  test('a transaction is seen only after its commit', async () => {
    const storage = store();
    const { transactionId } = await storage.beginTransaction();
    await storage.set('pending', 1, { transactionId });
    expect((await storage.get('pending', { transactionId })).data).toBe(1);
    expect((await storage.has('pending')).exists).toBe(false);
    const { revision } = await storage.commit(transactionId);
    expect((await storage.get('pending')).info.revision).toBe(revision);
  });

  test.each([false, true])('a transaction with a failed write, despiteFailures %s', async (despiteFailures) => {
    const storage = store();
    const { transactionId } = await storage.beginTransaction();
    await storage.set(`half ${despiteFailures}`, 1, { transactionId });
    await storage.set('other half', NaN, { transactionId });
    const { error } = await storage.commit(transactionId, { despiteFailures });
    expect(error).toEqual(despiteFailures ? undefined : expect.any(Refused));
    expect((await storage.has(`half ${despiteFailures}`)).exists).toBe(despiteFailures);
  });

  // A condition makes a cluster respond to the write itself, instead of at the commit.
  const CREATE = { overwrite: false };
  const FAILING = {
    'answers that its value is no JSON': (storage, scope) => storage.set('credit', new Map(), scope),
    'answers that its key is taken': (storage, scope) => storage.set('debit', 1, { ...scope, overwrite: false }),
    'answers that an option is unknown': (storage, scope) => storage.set('credit', 1, { ...scope, overwite: true }),
    'throws, and is ignored': (storage, scope) =>
      Promise.allSettled([storage.namespace('default', scope).set('', 1, CREATE)]),
    'is not awaited': (storage, scope) => void storage.set('', 1, { ...scope, ...CREATE }),
  };

  test.each(Object.keys(FAILING))('run commits nothing if a write %s', async (how) => {
    const storage = store();
    const transfer = storage.transactions.run(async (scope) => {
      await storage.set('debit', 30, scope);
      await FAILING[how](storage, scope);
    });
    await expect(transfer).rejects.toThrow('one of its writes has failed');
    expect((await storage.has('debit')).exists).toBe(false);
  });

  test('run commits after an unmet condition that was caught, and waits for its writes', async () => {
    const storage = store();
    await storage.transactions.run(async (scope) => {
      const seats = storage.namespace('seats', scope);
      await seats.set('12A', 'ada');
      await expect(seats.set('12A', 'bob', { overwrite: false })).rejects.toThrow(AlreadyExists);
      void seats.set('12B', 'bob');
    });
    expect(await storage.namespace('seats').list()).toEqual(['12A', '12B']);
  });

  test('run begins again if a write answers that the transaction was aborted', async () => {
    const storage = store();
    let attempts = 0;
    const body = async (scope) => {
      attempts += 1;
      if (attempts === 1) await until('the timeout', async () => !(await storage.increment('late', 1, scope)).success);
    };
    await storage.transactions.run(body, { timeoutMs: 1_000 });
    expect(attempts).toBeGreaterThan(1);
  });

  test('run repeats an aborted transaction, and rolls back one that throws', async () => {
    const storage = store();
    await storage.namespace('counters').set('n', 0);
    const increment = async (scope) => {
      const counters = storage.namespace('counters', scope);
      await counters.set('n', (await counters.get('n')) + 1);
    };
    await Promise.all(Array.from({ length: 5 }, () => storage.transactions.run(increment)));
    const failing = storage.transactions.run((scope) => increment(scope).then(() => Promise.reject(new Error('no'))));
    await expect(failing).rejects.toThrow('no');
    expect(await storage.namespace('counters').get('n')).toBe(5);
  });

  test('close waits for calls in progress, and later ones fail', async () => {
    const writing = store().set('last', 1);
    await store().close();
    expect((await writing).success).toBe(true);
    expect(await store().getStatus()).toEqual({
      success: false,
      status: { healthy: false },
      error: expect.any(Unavailable),
    });
  });
});
