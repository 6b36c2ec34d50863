// Bad input gets an error that names its place, and changes nothing.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { runInNewContext } from 'node:vm';

import { InvalidArgument, JsonText, open, Refused, Unavailable } from 'meshstore';
import { open as openInBrowser } from 'meshstore/browser';
import { expect, onTestFinished, test } from 'vitest';

import { CLIENTS } from './support/backends.js';
import { freeAddress, scratch } from './support/cluster.js';

const storage = await open({ backend: 'memory' });
const cycle = { inner: {} };
cycle.inner.outer = cycle;
const endlessFilter = {};
endlessFilter.not = endlessFilter;

test.each(
  [
    [undefined, 'value: is undefined'],
    [{ a: [undefined] }, 'value.a[0]: is undefined'],
    [Object.assign([1], { length: 2 }), 'value[1]: is undefined'],
    [{ 'a b': [NaN] }, 'value["a b"][0]: is NaN'],
    [-Infinity, 'value: is -Infinity'],
    [{ at: new Date('soon') }, 'value.at: must be a valid Date'],
    [new Date(8e15), 'in the years 1 to 9999'],
    [{ pattern: /a/ }, 'value.pattern: is an instance of RegExp'],
    [new Map(), 'value: is an instance of Map'],
    [{ bytes: new Uint8Array(1) }, 'value.bytes: is an instance of Uint8Array'],
    [new Uint16Array(1), 'value: is an instance of Uint16Array'],
    [{ toJSON: () => 1 }, 'value.toJSON: is a function'],
    [Symbol('s'), 'value: is a symbol'],
    [{ [Symbol('s')]: 1 }, 'value: has a symbol as a key'],
    [cycle, 'value.inner.outer: contains itself'],
    [JSON.parse('['.repeat(5_000) + ']'.repeat(5_000)), 'is nested more than 64 levels deep'],
    [new JsonText('{'), 'invalid value'],
  ].map(([value, message]) => ({ message, make: () => value })),
)('what JSON does not have is refused: $message', async ({ make, message }) => {
  const { error } = await storage.set('k', make());
  expect(error).toBeInstanceOf(InvalidArgument);
  expect(error.message).toContain(message);
  expect((await storage.count()).count).toBe(0);
});

test('plain data from another realm, and the same object twice, are JSON', async () => {
  const shared = runInNewContext('({ list: [1] })');
  await storage.namespace('realm').set('k', [shared, shared]);
  expect(await storage.namespace('realm').get('k')).toEqual([{ list: [1] }, { list: [1] }]);
});

test.each([
  ['key', () => storage.get(7)],
  ['key', () => storage.set('\ud800', 1)],
  ['options', () => storage.get('k', null)],
  ['options', () => storage.set('k', 1, 'users')],
  ['namespce', () => storage.set('k', 1, { namespce: 'users' })],
  ['namespace', () => storage.set('k', 1, { namespace: '' })],
  ['namespace', () => storage.clear({ namespace: undefined })],
  ['transactionId', () => storage.clear({ transactionId: 'a' })],
  ['transactionId', () => storage.commit()],
  ['overwrite', () => storage.set('k', 1, { overwrite: 'no' })],
  ['metadata', () => storage.set('k', 1, { metadata: [] })],
  ['metadata.at', () => storage.setMetadata('k', { at: new Map() })],
  ['condition', () => storage.delete('k', { condition: { exists: true, version: 1 } })],
  ['condition.revision', () => storage.delete('k', { condition: { revision: -1n } })],
  ['entries[1].value', () => storage.setMany([{ key: 'a', value: 1 }, { key: 'b' }])],
  ['entries[0]', () => storage.setMany([null])],
  ['keys', () => storage.getMany('k')],
  ['limit', () => storage.list({ limit: 1.5 })],
  ['filter', () => storage.query()],
  ['filter', () => storage.query(endlessFilter)],
  ['filter.or[0].operator', () => storage.query({ or: [{ field: 'a', operator: 'toString', value: 1 }] })],
  ['sort.order', () => storage.query({ and: [] }, { sort: { field: 'a', order: 'up' } })],
  ['sort.age', () => storage.query({ and: [] }, { sort: { age: 'desc' } })],
  ['ttlMs', () => storage.set('k', 1, { ttlMs: 0 })],
  ['lease', () => storage.set('k', 1, { lease: Promise.resolve() })],
  ['by', () => storage.increment('k', '1')],
  ['by', () => storage.increment('k', NaN)],
  ['signal', () => storage.set('k', 1, { signal: new AbortController() })],
  ['dates', () => storage.get('k', { dates: true })],
  ['isolation', () => storage.beginTransaction({ isolation: 'snapshot' })],
])('a wrong argument is named: %s', async (field, call) => {
  expect(await call()).toMatchObject({ success: false, error: { name: 'InvalidArgument', details: { field } } });
  expect((await storage.count()).count).toBe(0);
});

test.each([
  ['options', open, undefined],
  ['backend', open, { backend: 'cassandra' }],
  ['url', open, { backend: 'redis' }],
  ['poolSize', open, { backend: 'postgresql', poolSize: 0 }],
  ['poolSize', open, { backend: 'postgresql', poolSize: '5' }],
  ['poolSize', open, { backend: 'redis', poolSize: 5 }],
  ['backend', open, { backend: 'indexeddb' }],
  ['backend', openInBrowser, { backend: 'memory' }],
  ['path', open, { backend: 'sqlite' }],
  ['path', open, { backend: 'memory', path: 'data' }],
  ['addresses', open, { backend: 'cluster', addresses: [] }],
  ['connection string', open, { backend: 'cluster', url: 'redis://' }],
  ['url', openInBrowser, { backend: 'cluster', url: 'meshstore://' }],
  ['addresses[0]', openInBrowser, { backend: 'cluster', addresses: ['ftp://'] }],
])('open names a wrong option: %s', async (field, opening, options) => {
  await expect(opening(options)).rejects.toMatchObject({ name: 'InvalidArgument', details: { field } });
});

test('a local backend refuses what needs a cluster', async () => {
  expect(() => storage.lock('report')).toThrow(Refused);
  await expect(storage.lease(5_000)).rejects.toThrow(Refused);
  await expect(storage.namespace().set('k', 1, { lease: 7n })).rejects.toThrow(Refused);
  await expect(storage.collection('orders').grant('billing', 'read')).rejects.toThrow(Refused);
  await expect(storage.collection('orders').watch({}).started).rejects.toThrow('cannot watch collections');
});

test.each(['file', 'sqlite'])(
  '%s keeps its data, and refuses a path that is in use or holds something else',
  async (backend) => {
    const home = scratch();
    onTestFinished(home.remove);
    const path = join(home.path, 'data');
    const first = await open({ backend, path });
    await first.set('kept', 1);
    await expect(open({ backend, path })).rejects.toThrow(Unavailable);
    await first.close();
    const second = await open({ backend, path });
    expect((await second.get('kept')).data).toBe(1);
    await second.close();
    writeFileSync(join(home.path, 'letter'), 'Dear reader, this is no store.'.repeat(100));
    await expect(open({ backend, path: join(home.path, 'letter') })).rejects.toThrow(Unavailable);
  },
);

test.each(Object.keys(CLIENTS))('%s: a cluster that is not running is unavailable', async (client) => {
  const opening = CLIENTS[client]({ backend: 'cluster', addresses: [await freeAddress()], deadlineMs: 300 });
  await expect(opening).rejects.toThrow(Unavailable);
});
