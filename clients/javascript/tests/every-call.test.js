// What holds for every call: it takes a signal, and its result can be written as JSON.

import { getEventListeners } from 'node:events';
import { readFileSync } from 'node:fs';

import { Aborted, Refused } from 'meshstore';
import { afterAll, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { Cluster } from './support/cluster.js';

const cluster = await Cluster.start();
const storage = await CLIENTS.native({ ...cluster.options, service: 'shop' });
afterAll(() => storage.close().then(() => cluster.stop()));

const MANIFEST = readFileSync(new URL('../../../examples/manifest.yaml', import.meta.url), 'utf8');
const ALL = { and: [] };
const viaJson = (value) => JSON.parse(JSON.stringify(value));
const begin = async () => [(await storage.transactions.begin()).transactionId];

async function claim() {
  await storage.mailbox('inbox').send('inbox', 'text');
  return storage.mailbox('inbox').receive(1);
}

/** The name of a mailbox that will reply to one request. Its claimed message makes it count as served. */
async function replyingOnce() {
  const server = storage.mailbox('server', { claimMs: 600_000 });
  await server.send('server', 'placeholder');
  await server.next();
  void server.next().then((delivery) => delivery.reply('text'));
  return server.name;
}

const VALUES = {
  set: ['k', 1],
  increment: ['k', 1],
  get: ['k'],
  has: ['k'],
  timeToLive: ['k'],
  setMany: [[{ key: 'b', value: 1 }]],
  getMany: [['k', 'none']],
  list: [],
  query: [ALL],
  setMetadata: ['k', { a: 1 }],
  getMetadata: ['k'],
  delete: ['b'],
  deleteMany: [['b']],
};

/** The arguments before the options, or a function that makes them. `others` make handles or streams, or close. */
const HANDLES = {
  storage: {
    handle: storage,
    calls: {
      ...VALUES,
      count: [],
      createNamespace: ['new'],
      listNamespaces: [],
      deleteNamespace: ['new'],
      beginTransaction: [],
      commit: begin,
      rollback: begin,
      getStatus: [],
      whoami: [],
      clear: [],
      lease: [600_000],
    },
    others: [
      '_scope',
      'atOneRevision',
      'namespace',
      'namespaces',
      'collection',
      'collections',
      'mailbox',
      'mailboxes',
      'lock',
      'asService',
      'close',
    ],
  },
  namespace: {
    handle: storage.namespace(),
    calls: {
      ...VALUES,
      tryGet: ['k'],
      getEntry: ['k'],
      getEntries: [['k']],
      listPage: [],
      queryPage: [ALL],
      explain: [ALL],
      count: [ALL],
      history: ['k'],
      restore: async () => ['k', (await storage.set('k', 3)).revision],
      createIndex: ['a', { a: -1 }],
      listIndexes: [],
      dropIndex: ['a'],
      clear: [],
    },
    others: ['watch'],
  },
  namespaces: {
    handle: storage.namespaces(),
    calls: {
      create: ['n'],
      modify: ['n'],
      show: ['n'],
      list: [],
      listPage: [],
      delete: ['n'],
      clearAll: [],
      status: [],
    },
  },
  transactions: {
    handle: storage.transactions,
    calls: { begin: [], commit: begin, rollback: begin, run: [async () => 1] },
    others: ['attempt'],
  },
  collection: {
    handle: storage.collection('notes'),
    calls: {
      declare: [],
      show: [],
      insert: [{ _id: 'a' }],
      insertMany: [[{}]],
      get: ['a'],
      tryGet: ['a'],
      getEntry: ['a'],
      find: [{}],
      findOne: [{}],
      count: [{}],
      distinct: ['_id', {}],
      aggregate: [[{ $count: 'n' }]],
      update: [{}, { n: 1 }],
      updateOne: [{}, { n: 2 }],
      findAndUpdate: [{}, { n: 3 }],
      updateInBatches: [{}, { n: 4 }],
      replace: ['a', {}],
      bulkWrite: [[{ insertOne: { document: {} } }]],
      deleteOne: [{}],
      delete: [{}],
      deleteInBatches: [{}],
      grant: ['billing', 'read'],
      revoke: ['billing'],
      drop: [],
    },
    others: ['watch'],
  },
  collections: {
    handle: storage.asService('reports').collections(),
    calls: { applyManifest: [MANIFEST], list: [] },
  },
  lock: {
    handle: storage.lock('lock', { ttlMs: 600_000 }),
    calls: { run: [() => 1], acquire: [], tryAcquire: [], holder: [] },
  },
  mailbox: {
    handle: storage.mailbox('inbox', { claimMs: 600_000 }),
    calls: {
      send: ['inbox', 'text'],
      sendMany: [[{ to: 'inbox', content: 'text' }]],
      subscribe: ['news.>'],
      publish: ['news.today', 'text'],
      subscriptions: [],
      unsubscribe: ['news.>'],
      next: [],
      receive: [1],
      ack: async () => [await claim()],
      nack: async () => [await claim()],
      extend: async () => [await claim()],
      reject: async () => [await claim(), 'bad'],
      deadLetters: [],
      redrive: async () => [[(await take(storage.mailbox('inbox').deadLetters()))[0].message.id]],
      redriveAll: [],
      request: async () => [await replyingOnce(), 'text'],
      purge: [],
      configure: [{}],
      settings: [],
      status: [],
    },
    others: ['deliveries', 'consumer', 'run'],
  },
  mailboxes: {
    handle: storage.mailboxes(),
    calls: { trace: ['id'], list: [], subscriptions: [], configure: [{}], settings: [] },
    others: ['watch'],
  },
  consumer: {
    handle: storage.mailbox('prefetched').consumer(),
    calls: {
      next: () =>
        storage
          .mailbox('inbox')
          .send('prefetched', 'text')
          .then(() => []),
    },
    others: ['deliveries', 'ack', 'lost', 'close', 'acknowledge', 'take', 'refill', 'endBatch'],
  },
};

test.each(Object.keys(HANDLES))('every call of %s obeys its signal, and answers JSON', async (name) => {
  const { handle, calls, others = [] } = HANDLES[name];
  const methods = Object.getOwnPropertyNames(Object.getPrototypeOf(handle));
  expect(new Set(methods)).toEqual(new Set(['constructor', ...Object.keys(calls), ...others]));
  for (const [method, given] of Object.entries(calls)) {
    const parameters = Array.isArray(given) ? given : await given();
    const call = async (signal) => {
      const result = await handle[method](...parameters, { signal });
      if (result?.error) throw result.error.cause ?? result.error;
      return result?.toArray?.() ?? result;
    };
    await expect(call(AbortSignal.abort('stop')), method).rejects.toBe('stop');
    const result = await call(new AbortController().signal);
    // A revision by itself is a primitive, which can have no `toJSON`.
    if (typeof result !== 'bigint') expect(() => JSON.stringify(result), method).not.toThrow();
  }
});

test('in JSON revisions are strings, maps are objects, and errors have their message', async () => {
  const { revision } = await storage.set('json', 1);
  expect(revision).toBeTypeOf('bigint');
  const changes = await take(storage.namespace().watch({ key: 'json', current: true }), 1);
  expect(viaJson(changes)).toMatchObject([{ value: 1, revision: expect.stringMatching(/^\d+$/) }]);
  expect(viaJson((await storage.get('json')).info).revision).toBe(String(revision));
  expect(viaJson(await storage.getMany(['json', 'none']))).toMatchObject({
    data: { json: 1 },
    errors: { none: { name: 'NotFound', message: 'value not found: none in namespace default' } },
  });
  expect(() => JSON.stringify(1n)).toThrow(TypeError);
});

test('a call with nothing to do, or a look into what nobody has written, is no error', async () => {
  const values = storage.namespace('unwritten');
  const mailbox = storage.mailbox('unwritten');
  const lists = [values.setMany([]), values.deleteMany([]), values.list(), values.query(ALL), mailbox.sendMany([])];
  expect(await Promise.all(lists)).toEqual(lists.map(() => []));
  expect([await values.has('k'), await values.delete('k'), await values.count()]).toEqual([false, false, 0]);
  for (const keys of [[], ['k']]) expect(await values.getMany(keys)).toEqual(new Map());
  for (const revision of [(await mailbox.ack([])).revision, await mailbox.nack([]), await mailbox.extend([])])
    expect(revision).toBeTypeOf('bigint');
  expect((await storage.listNamespaces()).namespaces).not.toContain('unwritten');
});

test('a call with one argument can be the callback of map', async () => {
  const values = storage.namespace('mapped');
  await values.set('a', 1);
  expect(await Promise.all(['a', 'b'].map(values.tryGet, values))).toEqual([1, undefined]);
  expect(await Promise.all([['a']].map(values.getMany, values))).toEqual([new Map([['a', 1]])]);
});

test('the signal of a handle ends its calls and watches, with one listener', async () => {
  const stop = new AbortController();
  const values = storage.namespace('default', { signal: stop.signal });
  const watch = values.watch();
  await watch.started;
  const reads = Array.from({ length: 20 }, () => values.has('k').catch((error) => error));
  expect(getEventListeners(stop.signal, 'abort')).toHaveLength(1);
  stop.abort('stop');
  expect(new Set(await Promise.all(reads))).toEqual(new Set(['stop']));
  expect(await take(watch)).toEqual([]);
});

test('a transaction that is aborted, or has an aborted write, commits nothing', async () => {
  const stop = new AbortController();
  const abortedLate = (scope) => storage.set('half', 1, scope).then(() => stop.abort('stop'));
  await expect(storage.transactions.run(abortedLate, { signal: stop.signal })).rejects.toBe('stop');
  const abortedWrite = (scope) =>
    Promise.all([storage.set('half', 1, scope), storage.set('rest', 1, { ...scope, signal: stop.signal })]);
  await expect(storage.transactions.run(abortedWrite)).rejects.toThrow(Refused);
  expect((await storage.has('half')).exists).toBe(false);
});

test.each(Object.keys(CLIENTS))('%s: an aborted write is not retried when the node is back', async (client) => {
  const own = await Cluster.start();
  onTestFinished(() => own.stop());
  const writer = await CLIENTS[client](own.options);
  await writer.set('k', 'before');
  await own.kill(1);
  const { error } = await writer.set('k', 'aborted', { signal: AbortSignal.timeout(100) });
  expect(error).toBeInstanceOf(Aborted);
  expect(error).toMatchObject({ mayHaveApplied: true, cause: { name: 'TimeoutError' } });
  await own.restart(1);
  // It waits for all calls that are still being tried.
  await writer.close();
  const reader = await CLIENTS[client](own.options);
  expect((await reader.get('k')).data).toBe('before');
  await reader.close();
});
