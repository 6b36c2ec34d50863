// Copying and comparing stores. `databases/` and `browser.test.js` have the other backends.

import { compareStores, copyStore, JsonText } from 'meshstore';
import { expect, onTestFinished, test } from 'vitest';

import { numbered, openForTest } from './support/backends.js';
import { Cluster } from './support/cluster.js';

const HOUR_MS = 3_600_000;
const memory = (options) => openForTest({ backend: 'memory', ...options });

test('a store goes to a cluster and back exactly, and what stays behind is named', async () => {
  const cluster = await Cluster.start();
  onTestFinished(() => cluster.stop());
  const [first, middle, last] = [
    await memory(),
    await openForTest({ ...cluster.options, service: 'shop' }),
    await memory(),
  ];
  const exact = new JsonText('{ "z": 18446744073709551615, "a": 1.0 }\n');
  const people = first.namespace('people');
  await people.setMany(numbered(600));
  await people.set('ada', exact, { metadata: exact, ttlMs: HOUR_MS });
  await people.createIndex('by_age', { field: 'age', order: 'desc' });
  await first.namespaces().modify('people', { maxEntries: 5, history: 2, metadata: { owner: 'hr' } });
  await first.namespaces().create('empty');
  for (const { key, value } of numbered(5)) await first.namespace().set(key, new Uint8Array(1 << 20).fill(value));
  expect(await copyStore(first, middle)).toMatchObject({ equal: true, copied: 606, compared: 606 });

  await middle.collection('orders').declare();
  await middle.namespace().set('online', true, { lease: await middle.lease(240_000) });
  const report = await copyStore(middle, last);
  expect(report.omitted.map(({ kind }) => kind)).toEqual(['collection', 'history']);
  expect(report.differences).toEqual([]);
  expect(await last.namespace().timeToLive('online')).toBeLessThanOrEqual(240_000);
  await last.namespace().delete('online');
  expect((await compareStores(first, last)).equal).toBe(true);
  const copied = last.namespace('people', { raw: true });
  expect(await copied.getEntry('ada', { includeMetadata: true })).toMatchObject({ value: exact, metadata: exact });
  expect(await copied.timeToLive('ada')).toBeLessThan(HOUR_MS);
  expect(await last.namespaces().show('people')).toMatchObject({
    maxEntries: 5,
    history: 2,
    metadata: { owner: 'hr' },
    indexes: [{ name: 'by_age', fields: [{ field: 'age', order: 'desc' }] }],
  });
});

test('each kind of difference is found, and overwrite mends all but what is extra', async () => {
  const [source, target] = [await memory(), await memory()];
  await source.setMany(['equal', 'metadata', 'missing', 'ttl', 'value'].map((key) => ({ key, value: 1 })));
  for (const name of ['indexes', 'settings']) await source.createNamespace(name);
  await copyStore(source, target);
  await target.setMetadata('metadata', { a: 1 });
  await target.delete('missing');
  await target.set('ttl', 1, { ttlMs: HOUR_MS });
  await target.set('value', new JsonText('1.0'));
  await target.set('extra', 1);
  await source.namespace('indexes').createIndex('by_age', { field: 'age' });
  await source.createNamespace('missing');
  await target.namespaces().modify('settings', { maxBytes: 1 });
  await target.createNamespace('extra');

  await expect(copyStore(source, target)).rejects.toThrow('the namespace default has values in the target');
  expect((await compareStores(source, target)).differences).toEqual([
    ...['metadata', 'missing', 'ttl', 'value', 'extra'].map((kind) => ({ namespace: 'default', key: kind, kind })),
    ...['indexes', 'missing', 'settings', 'extra'].map((kind) => ({ namespace: kind, kind })),
  ]);
  expect(await copyStore(source, target, { overwrite: true })).toMatchObject({
    equal: false,
    copied: 4,
    differences: [{ key: 'extra' }],
  });
});

test('only the given namespaces are copied, and a mistake changes nothing', async () => {
  const [source, target] = [await memory(), await memory()];
  for (const namespace of ['a', 'b']) await source.setMany(numbered(150), { namespace });
  await expect(copyStore(source, target, { namespaces: ['a', 'c'] })).rejects.toThrow('namespace not found: c');
  await expect(copyStore(source, target, { namespace: 'a' })).rejects.toThrow('invalid namespace: is unknown');
  await expect(copyStore(source, { backend: 'memory' })).rejects.toThrow('invalid target: must be a store');
  await expect(copyStore(source, source)).rejects.toThrow('must not be the source');
  await expect(copyStore(source, target, { signal: AbortSignal.abort() })).rejects.toThrow('aborted');
  expect(await copyStore(source, target, { namespaces: ['b'] })).toMatchObject({ equal: true, copied: 150 });
  expect((await target.listNamespaces()).namespaces).toEqual(['b', 'default']);
  await target.clear();
  const { differences, differenceCount } = await compareStores(source, target);
  expect([differences.length, differenceCount]).toEqual([100, 151]);
});

test('the capacity of memory counts the values of all namespaces, and stops a copy', async () => {
  const [source, target] = [await memory(), await memory({ capacity: 3 })];
  for (const namespace of ['a', 'b']) await source.setMany(numbered(2), { namespace });
  await expect(copyStore(source, target)).rejects.toMatchObject({ name: 'QuotaExceeded' });
  expect((await target.getStatus()).status).toMatchObject({ size: 2, capacity: 3 });
  await expect(memory({ capacity: 0 })).rejects.toThrow('invalid capacity');
});
