// The prefetching consumer, through the native client and over Connect.

import { afterAll, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { Cluster, until } from './support/cluster.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());

const HOUR_MS = 3_600_000;
const numberOf = ({ message }) => Number(new TextDecoder().decode(message.content));
const range = (from, to) => Array.from({ length: to - from }, (_, n) => from + n);

describe.each(Object.keys(CLIENTS))('%s', (client) => {
  let mailboxes = 0;

  async function connect(options = cluster.options) {
    const storage = await CLIENTS[client](options);
    onTestFinished(() => storage.close());
    return storage;
  }

  /** A new mailbox with numbered messages. Its claims outlast the test, so a message that is not released is missed. */
  async function filled(count, storage) {
    const inbox = (storage ?? (await connect())).mailbox(`${client}-${(mailboxes += 1)}`, { claimMs: HOUR_MS });
    await inbox.sendMany(range(0, count).map((n) => ({ to: inbox.name, content: String(n) })));
    return inbox;
  }

  /** Handles a batch of 1 message, and the beginning of one of 8. Returns how many it has handled. */
  async function handleSome(consumer) {
    const handled = 3;
    for (let n = 0; n < handled; n += 1) consumer.ack(await consumer.next());
    return handled;
  }

  async function expectUntouched(inbox, numbers) {
    const rest = await inbox.receive(1_000);
    expect(rest.map(numberOf)).toEqual(numbers);
    expect(new Set(rest.map(({ deliveryCount }) => deliveryCount))).toEqual(new Set([1]));
    expect((await inbox.status()).depth).toBe(numbers.length);
  }

  test('messages come in order, in batches of at most `prefetch`, and leaving the loop settles all', async () => {
    const inbox = await filled(120);
    const consumer = inbox.consumer({ prefetch: 8 });
    const seen = [];
    for await (const delivery of consumer) {
      consumer.ack(delivery);
      if (seen.push(delivery) === 100) break;
    }
    expect(seen.map(numberOf)).toEqual(range(0, 100));
    // The messages of a batch have one token.
    const batches = new Set(seen.map(({ claim }) => claim.token)).size;
    expect(batches).toBeGreaterThan(100 / 8);
    expect(batches).toBeLessThan(100);
    await expectUntouched(inbox, range(100, 120));
    expect(consumer.lost).toBe(0);
    await expect(consumer.next()).rejects.toThrow('the consumer is closed');
  });

  test('a handler that stalls keeps neither messages nor acknowledgements', async () => {
    const inbox = await filled(50);
    const handled = await handleSome(inbox.consumer());
    await until('the end of the batch', async () => (await inbox.status()).claimed === 0);
    await expectUntouched(inbox, range(handled, 50));
  });

  test('a handler that blocks the thread gets its next message in order, with a new claim', async () => {
    const inbox = await filled(50);
    const consumer = inbox.consumer();
    const handled = await handleSome(consumer);
    const before = await consumer.next();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 260);
    const after = await consumer.next();
    expect([before, after].map(numberOf)).toEqual([handled, handled + 1]);
    expect(after.deliveryCount).toBe(1);
    expect(after.claim.token).not.toBe(before.claim.token);
  });

  test('closing the store settles all', async () => {
    const storage = await connect();
    const inbox = await filled(50, storage);
    const consumer = inbox.consumer();
    const handled = await handleSome(consumer);
    await storage.close();
    expect(await take(consumer)).toEqual([]);
    await expectUntouched((await connect()).mailbox(inbox.name), range(handled, 50));
  });

  test('a wait that is aborted loses no acknowledgement, and strands no message', async () => {
    const inbox = await filled(2);
    const consumer = inbox.consumer();
    consumer.ack(await consumer.next());
    await expect(consumer.next({ signal: AbortSignal.abort('stop') })).rejects.toBe('stop');
    consumer.ack(await consumer.next());
    const stop = new AbortController();
    const waiting = consumer.next({ signal: stop.signal });
    await expect(consumer.next()).rejects.toThrow('already waiting');
    await until('the acknowledgements', async () => (await inbox.status()).depth === 0);
    stop.abort('stop');
    await expect(waiting).rejects.toBe('stop');
    await inbox.send(inbox.name, '2');
    await expectUntouched(inbox, [2]);
  });

  test('closing ends a waiting loop, and a handler that is still running can acknowledge', async () => {
    const inbox = await filled(1);
    const consumer = inbox.consumer();
    const delivery = await consumer.next();
    const loop = take(consumer);
    await consumer.close();
    expect(await loop).toEqual([]);
    consumer.ack(delivery);
    await until('the acknowledgement', async () => (await inbox.status()).depth === 0);
  });

  test('an acknowledgement that comes too late is counted', async () => {
    const inbox = await filled(1);
    const consumer = inbox.consumer();
    const late = await consumer.next();
    await late.extend({ claimMs: 100 });
    const again = await consumer.next();
    consumer.ack(late);
    expect(await consumer.next({ waitMs: 0 })).toBeUndefined();
    expect(consumer.lost).toBe(1);
    // A call cannot have two claims of one message.
    consumer.ack(late);
    consumer.ack(again);
    await consumer.close();
    expect((await inbox.status()).depth).toBe(0);
  });

  test('acknowledgements outlast calls that fail', { tags: 'second-tier' }, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const inbox = await filled(1, await connect(own.options));
    const hasty = await connect({ ...own.options, deadlineMs: 2_000 });
    const consumer = hasty.mailbox(inbox.name, { claimMs: HOUR_MS }).consumer();
    const delivery = await consumer.next();
    await own.kill(1);
    consumer.ack(delivery);
    await expect(consumer.next()).rejects.toMatchObject({ name: 'DeadlineExceeded' });
    await expect(consumer.close()).rejects.toMatchObject({ name: 'DeadlineExceeded' });
    await own.restart(1);
    await consumer.close();
    expect((await inbox.status()).depth).toBe(0);
  });
});
