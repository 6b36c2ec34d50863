// The options `strictNamespaces` and `plainResults` of `open`.

import { compareStores, open } from 'meshstore';
import { KeyvMeshstore } from 'meshstore/keyv';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, openForTest, take } from './support/backends.js';
import { Cluster } from './support/cluster.js';

const CHECKED_CALLS = {
  get: (values) => values.get('a'),
  getMetadata: (values) => values.getMetadata('a'),
  setMetadata: (values) => values.setMetadata('a', {}),
  history: (values) => values.history('a'),
  restore: (values) => values.restore('a', 1n),
  has: (values) => values.has('a'),
  getMany: (values) => values.getMany(['a']),
  count: (values) => values.count(),
  list: (values) => values.list(),
  query: (values) => values.query({ and: [] }),
  listIndexes: (values) => values.listIndexes(),
  delete: (values) => values.delete('a'),
  conditionalDelete: (values) => values.delete('a', { condition: { exists: true } }),
  deleteMany: (values) => values.deleteMany(['a']),
  createIndex: (values) => values.createIndex('by-age', { age: 1 }),
};
const NO_NAMESPACE = { name: 'NotFound', details: { kind: 'namespace' } };

/** Marks what `toJSON` would have converted. */
function replacer(_, value) {
  if (value instanceof Map) return { map: [...value] };
  return typeof value === 'bigint' ? `${value}n` : value;
}

let cluster;
beforeAll(async () => {
  cluster = await Cluster.start();
});
afterAll(() => cluster?.stop());

describe.each(['memory', ...Object.keys(CLIENTS)])('%s', (backend) => {
  async function openWith(options) {
    if (backend === 'memory') return openForTest({ backend, ...options });
    const storage = await CLIENTS[backend]({ ...cluster.options, ...options });
    onTestFinished(() => storage.close());
    return storage;
  }

  test.each(Object.entries(CHECKED_CALLS))('strictNamespaces: %s needs the namespace', async (name, call) => {
    const storage = await openWith({ strictNamespaces: true });
    const values = storage.namespace(`${backend}-${name}`);
    await expect(call(values)).rejects.toMatchObject(NO_NAMESPACE);
    await storage.namespaces().create(values.name);
    expect([await call(values).catch((error) => error)]).not.toMatchObject([NO_NAMESPACE]);
  });

  test('strictNamespaces: a transaction sees the namespace that it creates', async () => {
    const storage = await openWith({ strictNamespaces: true });
    const { transactionId } = await storage.beginTransaction();
    const options = { namespace: `${backend}-new`, transactionId };
    expect(await storage.has('b', options)).toMatchObject({ success: false, error: NO_NAMESPACE });
    await storage.set('a', 1, options);
    expect(await storage.has('b', options)).toEqual({ success: true, exists: false });
    expect(await storage.commit(transactionId)).toMatchObject({ success: true });
  });

  test('strictNamespaces: tryGet, clear, watch, keyv and comparisons need no namespace', async () => {
    const storage = await openWith({ strictNamespaces: true });
    const values = storage.namespace('missing');
    expect(await storage.namespace().has('a')).toBe(false);
    expect(await values.tryGet('a')).toBeUndefined();
    await values.clear();
    await values.watch({ current: true }).started;

    const keyv = new KeyvMeshstore(storage);
    await keyv.clear();
    expect([await keyv.delete('a'), await take(keyv.iterator())]).toEqual([false, []]);

    const source = await openForTest({ backend: 'memory' });
    await source.namespace('missing').set('a', 1);
    await compareStores(source, storage, { namespaces: ['missing'] });
  });

  test.each([true, false])(
    'plainResults: %s decides whether a replacer sees bigints and maps',
    async (plainResults) => {
      const namespace = `${backend}-${plainResults}`;
      const storage = (await openWith({ plainResults })).asService(namespace);
      const values = storage.namespace(namespace);
      const things = storage.collection('things');
      await things.declare();
      await things.insert({ _id: 'a' });
      const results = [
        await values.set('a', 1),
        await values.getMany(['a']),
        await values.listPage(),
        await values.queryPage({ and: [] }),
        await values.history('a'),
        await take(values.watch({ current: true }), 1),
        await storage.get('a', { namespace }),
        await storage.set('a', 2, { namespace }),
        await storage.getMany(['a'], { namespace }),
        await storage.deleteMany(['a'], { namespace }),
        await storage.namespaces().show(namespace),
        await storage.transactions.begin(),
        await things.getEntry('a'),
        await things.update({}, { $set: { sold: true } }),
      ];
      for (const result of results) {
        const json = JSON.stringify(result, replacer);
        expect(/"\d+n"|"map"/.test(json), json).toBe(plainResults);
        if (plainResults) expect(json).toBe(JSON.stringify(structuredClone(result), replacer));
      }
    },
  );
});

test.each(['strictNamespaces', 'plainResults'])('%s must be a boolean', async (field) => {
  const refusal = { name: 'InvalidArgument', details: { field } };
  await expect(open({ backend: 'memory', [field]: 'yes' })).rejects.toMatchObject(refusal);
});
