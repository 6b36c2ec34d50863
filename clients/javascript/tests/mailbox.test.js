// Mailboxes, through the native client and over Connect.

import { setTimeout as sleep } from 'node:timers/promises';

import { open } from 'meshstore';
import { Cluster } from 'meshstore/testing';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';

const textOf = ({ message }) => new TextDecoder().decode(message.content);
const to = (name, contents) => contents.map((content) => ({ to: name, content }));

describe.each(Object.keys(CLIENTS))('%s', (client) => {
  let cluster, storage, sender;
  const connect = (options) => CLIENTS[client]({ ...cluster.options, deadlineMs: 60_000, ...options });
  beforeAll(async () => {
    cluster = await Cluster.start({ nodes: 1 });
    storage = await connect();
    sender = storage.mailbox('sender');
  });
  afterAll(async () => {
    await storage?.close();
    await cluster?.stop();
  });

  test('messages are delivered in the order of arrival, and once', async () => {
    const inbox = storage.mailbox('order');
    const waiting = take(inbox, 1);
    const { id } = await sender.send('order', new Uint8Array([0, 255]));
    const [first] = await waiting;
    expect(first).toMatchObject({ deliveryCount: 1, claimMs: 30_000, message: { id, from: 'sender', to: 'order' } });
    expect(first.message.content).toStrictEqual(new Uint8Array([0, 255]));

    await sender.sendMany(to('order', ['ä', 'b', 'c']));
    const batch = await inbox.receive(10);
    expect(batch.map(textOf)).toEqual(['ä', 'b', 'c']);
    expect(await inbox.next({ waitMs: 0 })).toBeUndefined();
    expect(await inbox.receive(10, { waitMs: 50 })).toEqual([]);
    const listed = await take(storage.mailboxes().list({ prefix: 'ord' }));
    expect(listed).toMatchObject([{ mailbox: 'order', depth: 4, ready: 0, claimed: 4 }]);
    await inbox.ack([first, ...batch]);
    expect((await inbox.status()).depth).toBe(0);
  });

  test('a dedup key holds after the message was passed on', async () => {
    const first = await sender.send('dedup', 'a', { dedupKey: 'k' });
    await (await storage.mailbox('dedup').next()).forward('dedup-next', 'b', { id: first.id });
    expect(await sender.send('dedup', 'a', { dedupKey: 'k' })).toMatchObject({ id: first.id, duplicate: true });
    expect((await storage.mailbox('dedup').status()).depth).toBe(0);
    expect((await storage.mailbox('dedup-next').next()).message).toMatchObject({ id: first.id, from: 'dedup' });
  });

  test('a lost claim changes nothing', async () => {
    const { id } = await sender.send('lost', 'a');
    const late = await storage.mailbox('lost', { claimMs: 100 }).next();
    const again = await storage.mailbox('lost').next();
    expect(again.deliveryCount).toBe(2);
    for (const call of [() => late.forward('lost-next', 'b'), () => late.nack(), () => late.extend()]) {
      await expect(call()).rejects.toMatchObject({ name: 'NotFound', details: { kind: 'claim', name: id } });
    }
    expect((await storage.mailbox('lost-next').status()).depth).toBe(0);
    await again.extend({ claimMs: 100 });
    expect((await storage.mailbox('lost').next({ waitMs: 20_000 })).deliveryCount).toBe(3);
  });

  test('messages are given back, become dead letters, and are put back', async () => {
    const inbox = storage.mailbox('dead');
    await inbox.configure({ maxDeliveries: 2 });
    await sender.sendMany(to('dead', ['a', 'b', 'c']));
    await (await inbox.next()).nack({ delayMs: 3_600_000 });
    await (await inbox.next()).nack();
    await (await inbox.next()).nack({ reason: 'twice' });
    await (await inbox.next()).reject('bad');
    const dead = await take(inbox.deadLetters());
    expect(dead.map((letter) => [textOf(letter), letter.deliveryCount, letter.reason])).toEqual([
      ['b', 2, 'twice'],
      ['c', 1, 'bad'],
    ]);
    expect(await inbox.status()).toMatchObject({ delayed: 1, deadLetters: 2 });
    expect([await inbox.redrive([]), await inbox.redrive([dead[1].message.id])]).toEqual([0, 1]);
    expect(await inbox.redriveAll()).toBe(1);
    expect((await inbox.receive(10)).map(textOf)).toEqual(['b', 'c']);
  });

  test('settings are kept, and a full mailbox refuses for good', async () => {
    const own = { maxMessages: 1, whenFull: 'refuse', maxAgeMs: 3_600_000, claimMs: 1_500, dedupWindowMs: 60_000 };
    await storage.mailbox('small').configure(own);
    await storage.mailboxes().configure({ maxDeliveries: 70 });
    expect(await storage.mailbox('small').settings()).toEqual(own);
    expect(await storage.mailboxes().settings()).toEqual({ maxDeliveries: 70, whenFull: 'dropOldest' });
    await sender.send('small', '1');
    await expect(sender.send('small', '2')).rejects.toMatchObject({ name: 'QuotaExceeded', retryAfterMs: Infinity });
  });

  test('a wait outlasts the deadline of a call', { tags: 'second-tier' }, async () => {
    const hasty = await connect({ deadlineMs: 1_400 });
    onTestFinished(() => hasty.close());
    await sender.send('patient', 'a');
    await (await storage.mailbox('patient').next()).nack({ delayMs: 3_000 });
    expect((await hasty.mailbox('patient').next({ waitMs: 60_000 })).deliveryCount).toBe(2);
  });

  test.each(['signal', 'close'])('%s ends a wait, and what arrives then is not kept from others', async (how) => {
    const other = await connect();
    const inbox = other.mailbox(how, { claimMs: 3_600_000 });
    const stop = new AbortController();
    const loop = take(inbox.deliveries({ signal: stop.signal }));
    const call = inbox.next({ signal: stop.signal }).catch(({ name }) => name);
    await sleep(100);
    if (how === 'signal') stop.abort();
    else void other.close();
    expect([await loop, await call]).toEqual([[], how === 'signal' ? 'AbortError' : 'Unavailable']);
    await sender.send(how, 'a');
    await other.close();
    expect(await storage.mailbox(how).status()).toMatchObject({ ready: 1, claimed: 0 });
  });

  test('messages are watched by receiver and by sender', async () => {
    const old = await storage.mailbox('ada').send('watched', 'old');
    const watches = [{ to: 'watched', current: true }, { from: 'ada' }].map((what) => storage.mailboxes().watch(what));
    await Promise.all(watches.map(({ started }) => started));
    const elsewhere = await storage.mailbox('ada').send('elsewhere', 'x');
    const fresh = await sender.send('watched', 'new');
    await (await storage.mailbox('watched').next()).ack();
    const gone = { type: 'delete', key: old.id };
    expect(await take(watches[0], 3)).toMatchObject([{ key: old.id }, { type: 'set', key: fresh.id }, gone]);
    expect(await take(watches[1], 2)).toMatchObject([{ key: elsewhere.id, value: { to: 'elsewhere' } }, gone]);
  });

  test.each([
    ['mailbox', () => storage.mailbox('')],
    ['claimMs', () => storage.mailbox('a', { claimMs: 0 })],
    ['claim_ms', () => storage.mailbox('a', { claimMs: 5 }).next()],
    ['to', () => sender.send(undefined, 'a')],
    ['content', () => sender.send('a', { a: 1 })],
    ['dedupkey', () => sender.send('a', 'b', { dedupkey: 'k' })],
    ['messages', () => sender.sendMany({})],
    ['messages[0].content', () => sender.sendMany([{ to: 'a' }])],
    ['maxMessages', () => sender.receive(0)],
    ['waitMs', () => sender.next({ waitMs: -1 })],
    ['signal', () => take(sender.deliveries({ signal: true }))],
    ['deliveries[0]', () => sender.ack(['an id'])],
    ['ids', () => sender.redrive('an id')],
    ['whenFull', () => sender.configure({ whenFull: 'block' })],
    ['to', () => storage.mailboxes().watch({})],
  ])('a bad %s is refused', async (field, call) => {
    await expect(Promise.resolve().then(call)).rejects.toMatchObject({ name: 'InvalidArgument', details: { field } });
  });

  test('each message hops once while the leader dies', async () => {
    const three = await Cluster.start();
    onTestFinished(() => three.stop());
    const store = await connect(three.options);
    const contents = Array.from({ length: 200 }, (_, n) => String(n));
    await store.mailbox('a').sendMany(to('b', contents));
    const relay = async () => {
      // The claims outlast the test, so a message whose delivery was lost with an answer would be missed.
      for await (const delivery of store.mailbox('b', { claimMs: 3_600_000 })) {
        if (textOf(delivery) === '70') await three.kill('leader');
        await delivery.forward('c', delivery.message.content);
      }
    };
    const relays = Promise.all(Array.from({ length: 8 }, relay));
    const arrived = [];
    while (arrived.length < contents.length) {
      const batch = await store.mailbox('c').receive(100, { waitMs: 60_000 });
      await store.mailbox('c').ack(batch);
      arrived.push(...batch.map(textOf));
    }
    expect(await take(store.mailboxes().list())).toEqual([]);
    await Promise.all([store.close(), relays]);
    expect(arrived.toSorted()).toEqual(contents.toSorted());
  });
});

test('a store in the process has no mailboxes, and says so', async () => {
  const storage = await open({ backend: 'memory' });
  expect(storage.supportsMailboxes).toBe(false);
  expect(() => storage.mailbox('a')).toThrow('does not support mailboxes');
  expect(() => storage.mailboxes()).toThrow('does not support mailboxes');
  await storage.close();
});
