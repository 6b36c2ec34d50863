// The backends that run in Node.js, for tests that hold on all of them.

import { join } from 'node:path';

import { open } from 'meshstore';
import { open as openOverConnect } from 'meshstore/browser';
import { afterAll, beforeAll, describe, onTestFinished } from 'vitest';

import { Cluster, scratch } from './cluster.js';

/** The two ways to a cluster. */
export const CLIENTS = { native: open, connect: openOverConnect };

const BACKENDS = {
  memory: () => open({ backend: 'memory' }),
  file: ({ path }) => open({ backend: 'file', path }),
  sqlite: ({ path }) => open({ backend: 'sqlite', path }),
  native: ({ cluster }) => open({ ...cluster.options, service: 'shop' }),
  connect: ({ cluster }) => openOverConnect({ ...cluster.options, service: 'shop' }),
};

/** Declares the tests of `suite` for each backend. They share one new store, which `suite` gets as a function. */
export function onBackends(suite, names = Object.keys(BACKENDS)) {
  describe.each(names)('%s', (name) => {
    let home, cluster, storage;
    beforeAll(async () => {
      home = scratch();
      cluster = name in CLIENTS ? await Cluster.start() : undefined;
      storage = await BACKENDS[name]({ path: join(home.path, 'data'), cluster });
    });
    afterAll(async () => {
      await storage?.close();
      await cluster?.stop();
      home.remove();
    });
    suite(() => storage, name);
  });
}

/** The first items of an async iterable. */
export async function take(items, count = Infinity) {
  const taken = [];
  for await (const item of items) if (taken.push(item) === count) break;
  return taken;
}

/** Opens a store for the current test. */
export async function openForTest(options) {
  const storage = await open(options);
  onTestFinished(() => storage.close());
  return storage;
}

/** Entries for `setMany`, whose keys sort like their numbers. */
export function numbered(count, valueOf = (n) => n) {
  return Array.from({ length: count }, (_, n) => ({ key: `k${String(n).padStart(4, '0')}`, value: valueOf(n) }));
}
