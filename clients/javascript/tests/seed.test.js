// The examples of the storage contract's design document. They run as they stand, except that `{ ... }` is filled in.
//
// The document was written for a kernel with subsystems, hooks and facets. What the examples need of it is defined here.

import { expect, test } from 'vitest';

import { onBackends } from './support/backends.js';
import { codeBlocks } from './support/markdown.js';
import { open } from 'meshstore';

const blocks = codeBlocks(new URL('storage-contract.md', import.meta.url), 'javascript');
const AsyncFunction = (async () => {}).constructor;

const john = { name: 'John', age: 30 };
const DATA = { userData: john, profileData: john, user1: 1, user2: 2, user3: 3, value1: 1, value2: 2, key: 'key1' };

function kernelOn(storage) {
  const [routes, logged, timed] = [new Map(), [], new Map()];
  const subsystem = {
    storage,
    use: (hook, config) => ({ build: () => hook(config) }),
    registerRoute: (route, handler) => routes.set(route, handler),
    profiler: { time: async (name, work) => timed.set(name, await work()) },
  };
  class Facet {
    add = (members) => Object.assign(this, members);
  }
  const names = {
    ...DATA,
    storage,
    subsystem,
    Facet,
    principalPkr: { publicKey: 'ada' },
    console: { log: (value) => logged.push(value) },
    useMemoryStorage: ({ capacity }) => storage.namespaces().modify('default', { maxEntries: capacity }),
    createHook: (hook) => hook,
    createStorageBackend: () => storage,
    StorageSubsystem: Object,
  };
  return { names, routes, logged, timed };
}

/** For each heading: how its block becomes the body of a function, and what must hold after it has run. */
const EXAMPLES = {
  'Example Security Flow': {
    async check({ storage }) {
      const read = await storage.get('principal://ada/data/user-profile', {
        namespace: 'principal://ada',
        includeMetadata: true,
      });
      expect(read).toMatchObject({ data: john, metadata: { principal: { publicKey: 'ada' } } });
    },
  },
  'useStorage Hook Pattern': {
    body: (code) =>
      code
        .replace('export const useStorage =', 'return')
        .replaceAll('import.meta.url', JSON.stringify(import.meta.url))
        .replaceAll(/async (\w+)\((.*)\) \{ \.\.\. \}/g, 'async $1($2) { return backend.$1(...arguments); }'),
    async check({ result: hook }) {
      const facet = hook.fn({});
      expect(facet).toMatchObject({ supportsTransactions: true, supportsQuery: true, supportsMetadata: true });
      await facet.set('hooked', 1);
      expect((await facet.get('hooked')).data).toBe(1);
    },
  },
  'Basic Usage': {
    async check({ storage, logged }) {
      expect(logged).toEqual([john]);
      expect(await storage.has('user:123')).toEqual({ success: true, exists: false });
    },
  },
  'Namespace Usage': {
    body: (code) => `${code} return queryResult;`,
    check({ result, logged }) {
      expect(logged).toEqual([['user:123']]);
      expect(result).toMatchObject({ success: true, results: [{ key: 'user:123', value: john }] });
    },
  },
  'Batch Operations': {
    body: (code) => `${code} return result;`,
    check: ({ result }) =>
      expect(result).toEqual({ success: true, data: new Map([1, 2, 3].map((n) => [`user:${n}`, n])) }),
  },
  'Transaction Usage (if supported)': {
    async check({ storage }) {
      const [first, second] = [await storage.get('key1'), await storage.get('key2')];
      expect([first.data, second.data, first.info.revision]).toEqual([1, 2, second.info.revision]);
    },
  },
  '1. Message System Integration': {
    async check({ routes }) {
      expect((await routes.get('storage://set')({ body: { key: 'routed', value: 1 } })).success).toBe(true);
      expect((await routes.get('storage://get')({ body: { key: 'routed' } })).data).toBe(1);
    },
  },
  '2. Kernel Subsystem Integration': {
    body: (code) => `return (${code.replace('{ ... }', '{}')});`,
    async check({ result }) {
      const { backend, options } = result.config.storage;
      expect((await open({ backend, ...options }))._config).toEqual(result.config.storage);
    },
  },
  '3. Observability Integration': {
    check: ({ timed }) => expect(timed.get('storage.get')).toMatchObject({ success: true, data: 1 }),
  },
};

test('every example of the document is here', () => {
  expect(blocks.map(({ heading }) => heading)).toEqual(Object.keys(EXAMPLES));
});

onBackends((store) => {
  test.each(blocks)('$heading', async ({ heading, code }) => {
    const { body = (unchanged) => unchanged, check } = EXAMPLES[heading];
    const { names, ...seen } = kernelOn(store());
    // In a block, so that an example may declare a name that another one takes as given.
    const result = await new AsyncFunction(...Object.keys(names), `{ ${body(code)} }`)(...Object.values(names));
    expect.hasAssertions();
    await check({ storage: store(), result, ...seen });
  });
});
