// The option `plainResults` of `open`.

import { open } from 'meshstore';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, openForTest, take } from './support/backends.js';
import { Cluster } from './support/cluster.js';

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

test.each([
  ['plainResults', 'yes'],
  ['strictNamespaces', true],
])('%s: %s is refused', async (field, value) => {
  const refusal = { name: 'InvalidArgument', details: { field } };
  await expect(open({ backend: 'memory', [field]: value })).rejects.toMatchObject(refusal);
});
