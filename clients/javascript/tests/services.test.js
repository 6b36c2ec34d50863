// The store as a part of a larger program, which is handed it, wraps it, and configures it from plain data.

import { join } from 'node:path';

import { open, QuotaExceeded } from 'meshstore';
import { expect, onTestFinished, test } from 'vitest';

import { onBackends } from './support/backends.js';
import { scratch } from './support/cluster.js';

onBackends((store) => {
  test('a namespace may be that of a principal, a key a URI, and metadata nested', async () => {
    const namespace = 'principal://north-pier';
    const key = `${namespace}/gauges/wind`;
    const metadata = { installedBy: { team: 'coast', badge: 17 } };
    await store().set(key, { knots: 22 }, { namespace, metadata });
    const read = await store().get(key, { namespace, includeMetadata: true });
    expect(read).toMatchObject({ success: true, data: { knots: 22 }, metadata });
    expect((await store().get(key)).success).toBe(false);
  });

  test('readings are written, listed, queried, read together and deleted', async () => {
    const storage = store();
    const place = { namespace: 'rainfall' };
    expect((await storage.createNamespace('rainfall')).success).toBe(true);
    const days = Object.entries({ monday: 0, tuesday: 14, wednesday: 3 }).map(([key, mm]) => ({ key, value: { mm } }));
    expect((await storage.setMany(days, place)).success).toBe(true);
    expect((await storage.list(place)).keys).toEqual(['monday', 'tuesday', 'wednesday']);
    const wet = await storage.query({ field: 'mm', operator: 'gt', value: 10 }, place);
    expect(wet).toMatchObject({ success: true, results: [days[1]] });
    const first = await storage.getMany(['monday'], place);
    expect(first).toEqual({ success: true, data: new Map([['monday', { mm: 0 }]]) });
    await storage.delete('monday', place);
    expect(await storage.has('monday', place)).toEqual({ success: true, exists: false });
  });

  test('the writes of a transaction have one revision', async () => {
    const storage = store();
    const { transactionId } = await storage.beginTransaction();
    for (const tide of ['ebb', 'flood']) await storage.set(tide, true, { transactionId });
    const { revision } = await storage.commit(transactionId);
    for (const tide of ['ebb', 'flood']) expect((await storage.get(tide)).info.revision).toBe(revision);
  });

  test('another object can pass calls and properties on', async () => {
    const called = [];
    const wrapper = { ...store() };
    for (const name of ['get', 'set']) {
      wrapper[name] = (...parameters) => {
        called.push(name);
        return store()[name](...parameters);
      };
    }
    await wrapper.set('fog', 'dense');
    expect((await wrapper.get('fog')).data).toBe('dense');
    expect(called).toEqual(['set', 'get']);
    expect(wrapper).toMatchObject({ supportsTransactions: true, supportsQuery: true, supportsMetadata: true });
  });

  test('the capacity of a namespace can be set later', async () => {
    const place = { namespace: 'moorings' };
    await store().set('first', 1, place);
    await store().namespaces().modify('moorings', { maxEntries: 1 });
    expect((await store().set('second', 2, place)).error).toBeInstanceOf(QuotaExceeded);
  });
});

test('a store shows the configuration that it was opened with', async () => {
  const home = scratch();
  onTestFinished(home.remove);
  const path = join(home.path, 'weather.db');
  const storage = await open({ backend: 'sqlite', path });
  expect(storage._config).toEqual({ backend: 'sqlite', options: { path } });
  await storage.close();
});
