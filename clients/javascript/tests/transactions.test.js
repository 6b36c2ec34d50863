// Buffered transactions and the transactions of deliveries, through the native client and over Connect.

import { Conflict } from 'meshstore';
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest';

import { CLIENTS, numbered, take } from './support/backends.js';
import { Cluster, until } from './support/cluster.js';
import { captureWarnings, connect, emptied, gate, HOUR_MS, recordCalls, start, textOf } from './support/runs.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());

/** Only the store knows that it is too long. */
const INVALID_KEY = 'k'.repeat(2_000);

describe.each(Object.keys(CLIENTS))('%s', (client) => {
  let tests = 0;
  let name, storage, values, calls, warnings;
  beforeEach(async () => {
    name = `${client}${(tests += 1)}`;
    storage = await connect(client, { ...cluster.options, service: 'shop' });
    values = storage.namespace(name);
    await storage.collection(name).declare({});
    calls = recordCalls(storage);
    warnings = captureWarnings();
  });

  const run = (body, options) =>
    storage.transactions.run((scope) => body(storage.namespace(name, scope), scope), options);
  const methods = () => calls.map(({ method }) => method);

  /** Lets the next call take effect, and then does `instead` before it returns. */
  function afterNextCall(instead) {
    const backend = storage._storageBackend;
    const call = Object.getPrototypeOf(backend).call.bind(backend);
    backend.call.mockImplementationOnce((...parameters) => call(...parameters).finally(instead));
  }

  describe('transactions.run', () => {
    test('blind writes are one round trip, and no writes are none', async () => {
      await run(() => {});
      await run(async (inside) => {
        for (const { key, value } of numbered(100)) await inside.set(key, value);
        expect(await inside.setMany([{ key: 'many', value: 1 }])).toEqual([{ key: 'many', version: 0 }]);
      });
      expect(methods()).toEqual(['Batch']);
      expect(await values.count()).toBe(101);
    });

    test('waiting writes travel with the next read, which sees them', async () => {
      await run(async (inside) => {
        await inside.set('a', 1);
        expect(await Promise.all([inside.get('a'), inside.tryGet('b')])).toEqual([1, undefined]);
        await expect(inside.set('a', 2, { overwrite: false })).rejects.toMatchObject({ name: 'AlreadyExists' });
        await inside.set('b', 2);
      });
      expect(methods()).toEqual(['Batch', 'Get', 'Set', 'Batch']);
      expect(await values.list()).toEqual(['a', 'b']);
    });

    test('many or large writes are split into batches, and commit together', async () => {
      await run((inside) => Promise.all(numbered(1_025).map(({ key, value }) => inside.set(key, value))));
      await run((inside) => Promise.all([...'abc'].map((key) => inside.set(key, new Uint8Array(900_000)))));
      const batches = calls.map(({ request }) => [request.calls.length, request.commit]);
      expect(batches).toEqual([
        [1_024, false],
        [1, true],
        [2, false],
        [1, true],
      ]);
      expect(await values.count()).toBe(1_028);
    });

    test('the failure of a waiting write ends the transaction, even if it is caught', async () => {
      const running = run(async (inside) => {
        await inside.set('a', 1);
        await inside.set(INVALID_KEY, 1);
        await expect(inside.get('a')).rejects.toMatchObject({ name: 'InvalidArgument' });
      });
      await expect(running).rejects.toMatchObject({ name: 'Refused' });
      await expect(run((inside) => inside.set(INVALID_KEY, 1))).rejects.toMatchObject({ name: 'InvalidArgument' });
      expect(await values.count()).toBe(0);
    });

    test('a read does not take the NotFound of a waiting write for its own', async () => {
      const lease = await storage.lease(HOUR_MS);
      await lease.release();
      const running = run(async (inside) => {
        await inside.set('a', 1, { lease });
        await inside.tryGet('a');
      });
      await expect(running).rejects.toMatchObject({ name: 'Refused', message: expect.stringContaining('lease') });
    });

    test.each(['lost', 'aborted'])('nothing is committed after a batch with waiting writes was %s', async (fate) => {
      const stop = new AbortController();
      const running = run(async (inside) => {
        await inside.get('none').catch(() => undefined);
        await inside.set('a', 1);
        afterNextCall(() => (fate === 'lost' ? Promise.reject(new Error('lost')) : stop.abort(new Error('aborted'))));
        await expect(inside.get('a', { signal: stop.signal })).rejects.toThrow(fate);
      });
      await expect(running).rejects.toMatchObject({ name: 'Refused' });
      expect(await values.count()).toBe(0);
    });

    test('its id is refused in another store and after the end, while that of `begin` can be shared', async () => {
      const other = await connect(client, cluster.options);
      const refusal = { name: 'Refused', message: expect.stringContaining('transactions.begin') };
      const ended = await run(async (inside, scope) => {
        await expect(other.namespace(name, scope).set('a', 1)).rejects.toMatchObject(refusal);
        return inside;
      });
      await expect(ended.set('a', 1)).rejects.toMatchObject(refusal);

      const { transactionId } = await storage.transactions.begin();
      await storage.namespace(name, { transactionId }).set('b', 1);
      await other.transactions.commit(transactionId);
      expect(await values.list()).toEqual(['b']);
    });

    test('a write through a lock keeps its fence', async () => {
      const held = await storage.lock(name, { ttlMs: HOUR_MS }).acquire();
      await run((_, scope) => held.storage.namespace(name, scope).set('a', 1));
      await held.release();
      for (const { transactions } of [storage, held.storage]) {
        const running = transactions.run((scope) => held.storage.namespace(name, scope).set('b', 1));
        await expect(running).rejects.toMatchObject({ name: 'LockLost' });
      }
      expect(await values.list()).toEqual(['a']);
    });
  });

  describe('bulkWrite', () => {
    const inserts = (...ids) => ids.map((_id) => ({ insertOne: { document: { _id } } }));

    test('it is one round trip, also if it fails', async () => {
      const documents = storage.collection(name);
      const update = { updateMany: { filter: {}, update: { $set: { seen: true } } } };
      const result = await documents.bulkWrite([...inserts('a', 'b'), update]);
      expect(result).toMatchObject({ insertedIds: { 0: 'a', 1: 'b' }, modifiedCount: 2 });
      const failure = { name: 'AlreadyExists', details: { operation: '1' } };
      await expect(documents.bulkWrite(inserts('c', 'a'))).rejects.toMatchObject(failure);
      expect(methods()).toEqual(['Batch', 'Batch']);
      expect(await documents.count({})).toBe(2);
    });

    test('a signal does not hide its commit', async () => {
      const stop = new AbortController();
      afterNextCall(() => stop.abort());
      const result = await storage.collection(name).bulkWrite(inserts('a'), { signal: stop.signal });
      expect(result.insertedCount).toBe(1);
    });
  });

  describe('delivery.transaction', () => {
    let inbox, outbox;
    beforeEach(async () => {
      inbox = storage.mailbox(`${name}-in`, { claimMs: HOUR_MS });
      outbox = storage.mailbox(`${name}-out`);
    });

    async function claimed() {
      await inbox.send(inbox.name, 'order');
      return inbox.next();
    }

    test('documents, values, mail and the acknowledgement commit together', async () => {
      await outbox.subscribe(`${name}.billed`);
      const delivery = await claimed();
      calls.length = 0;
      const id = await delivery.transaction(async (tx) => {
        const inserted = await tx.collection(name).insert({ order: delivery.message.id });
        await tx.namespace(name).set('apples', 1);
        tx.send(outbox.name, 'sent', { headers: { a: 'b' } });
        tx.publish(`${name}.billed`, 'published');
        tx.relay(outbox.name);
        return inserted;
      });
      expect(methods()).toEqual(['Batch', 'Batch']);
      expect(await storage.collection(name).get(id)).toMatchObject({ order: delivery.message.id });
      expect(await values.get('apples')).toBe(1);
      expect((await outbox.receive(10)).map(({ message }) => textOf(message))).toEqual(['sent', 'published', 'order']);
      expect((await inbox.status()).depth).toBe(0);
    });

    test('nothing happens if the body throws, its mail is invalid, or the claim is lost', async () => {
      const delivery = await claimed();
      const transact = (last) =>
        delivery.transaction(async (tx) => {
          await tx.namespace(name).increment('apples');
          tx.send(outbox.name, 'text');
          await last(tx);
        });
      await expect(transact(() => Promise.reject(new Error('no')))).rejects.toThrow('no');
      await expect(transact((tx) => expect(() => tx.reply('')).toThrow('replyTo'))).rejects.toThrow('not committed');
      await expect(transact(() => delivery.nack())).rejects.toMatchObject({ details: { kind: 'claim' } });
      expect([await values.count(), (await outbox.status()).depth, (await inbox.status()).depth]).toEqual([0, 0, 1]);
    });

    test('mail after the end is refused', async () => {
      const ended = await (await claimed()).transaction((tx) => tx);
      expect(() => ended.send(outbox.name, 'late')).toThrow('has ended');
    });

    test('a request gets its reply, or an empty one', async () => {
      const handler = (delivery) => delivery.transaction((tx) => textOf(delivery.message) && tx.reply('pong'));
      await start(inbox, handler).reaches('connected');
      expect(textOf(await outbox.request(inbox.name, 'ping'))).toBe('pong');
      expect(textOf(await outbox.request(inbox.name, ''))).toBe('');
    });

    test('conflicts are no failed attempts, even if the handler wraps the error', async () => {
      await values.set('count', 0);
      await inbox.sendMany(Array.from({ length: 40 }, () => ({ to: inbox.name, content: '' })));
      const count = async (tx) => tx.namespace(name).set('count', (await tx.namespace(name).get('count')) + 1);
      const handler = vi.fn((delivery) =>
        delivery.transaction(count).catch(() => Promise.reject(new Error('wrapped'))),
      );
      start(inbox, handler, { concurrency: 8, maxAttempts: 1 });
      await emptied(inbox);
      expect(await values.get('count')).toBe(40);
      expect(handler.mock.calls.length).toBeGreaterThan(40);
      expect(warnings()).toBe('');
    });

    test('endless conflicts, and a body that hangs, end with the timeout of the handler', async () => {
      await inbox.sendMany(['conflict', 'hang'].map((content) => ({ to: inbox.name, content })));
      const { opened, open } = gate();
      const handler = (delivery) =>
        textOf(delivery.message) === 'hang' ? delivery.transaction(() => opened) : Promise.reject(new Conflict('race'));
      start(inbox, handler, { concurrency: 2, maxAttempts: 1, handlerTimeoutMs: 100 });
      await emptied(inbox);
      const timedOut = { reason: 'it took longer than 100 ms' };
      expect(await take(inbox.deadLetters())).toMatchObject([timedOut, timedOut]);
      open();
    });

    test('a run does not acknowledge ahead of a transaction that its handler did not await', async () => {
      await inbox.send(inbox.name, 'order');
      start(inbox, (delivery) => void delivery.transaction((tx) => tx.namespace(name).increment('apples')));
      await until('the write', () => values.has('apples'));
      expect((await inbox.status()).depth).toBe(0);
    });
  });
});
