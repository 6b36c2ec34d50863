// Mailboxes, through the native client and over Connect.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { open } from 'meshstore';
import { Cluster } from 'meshstore/testing';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { binary, run, scratch, until } from './support/cluster.js';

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

  test('settings change separately, and dropping is a choice', async () => {
    const mailbox = storage.mailbox('separately');
    const inherited = await mailbox.settings();
    for (const [change, result] of [
      [{ maxMessages: 2 }, { maxMessages: 2, whenFull: 'refuse' }],
      [{ whenFull: 'dropOldest' }, { maxMessages: 2, whenFull: 'dropOldest' }],
      [{ claimMs: 700 }, { maxMessages: 2, whenFull: 'dropOldest', claimMs: 700 }],
      [{}, {}],
    ]) {
      await mailbox.configure(change);
      expect(await mailbox.settings()).toEqual({ ...inherited, ...result });
    }
  });

  test('settings are kept, and a full mailbox refuses for good', async () => {
    const own = { maxMessages: 1, whenFull: 'refuse', maxAgeMs: 3_600_000, claimMs: 1_500, dedupWindowMs: 60_000 };
    await storage.mailbox('small').configure(own);
    await storage.mailboxes().configure({ maxDeliveries: 70 });
    expect(await storage.mailbox('small').settings()).toEqual({ ...own, maxDeliveries: 70 });
    expect(await storage.mailboxes().settings()).toEqual({ maxDeliveries: 70 });
    await sender.send('small', '1');
    await expect(sender.send('small', '2')).rejects.toMatchObject({
      name: 'QuotaExceeded',
      retryAfterMs: Infinity,
      details: { cause: 'MAILBOX_FULL' },
    });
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
    expect(await storage.mailbox(how).next({ waitMs: 0 })).toMatchObject({ deliveryCount: 1 });
  });

  test('closing an iterator ends its wait', async () => {
    const iterator = storage.mailbox('iterator', { claimMs: 3_600_000 }).deliveries();
    const waiting = iterator.next();
    await iterator.return();
    expect(await waiting).toEqual({ done: true, value: undefined });
    await sender.send('iterator', 'a');
    expect(await storage.mailbox('iterator').next()).toMatchObject({ deliveryCount: 1 });
  });

  test('a receive that is aborted at once counts no delivery', async () => {
    await sender.send('hasty', 'a');
    const other = await connect();
    const stop = new AbortController();
    const call = other.mailbox('hasty', { claimMs: 3_600_000 }).next({ signal: stop.signal });
    stop.abort('stop');
    await expect(call).rejects.toBe('stop');
    await other.close();
    expect(await storage.mailbox('hasty').next({ waitMs: 0 })).toMatchObject({ deliveryCount: 1 });
  });

  test('an envelope arrives, and survives relaying and forwarding', async () => {
    const fixed = { destination: 'hop3', hopLimit: 9, replyTo: 'replies', correlationId: 'c1', orderingKey: 'k' };
    const { id } = await sender.send('hop1', 'a', {
      ...fixed,
      headers: { kept: '1', replaced: '1' },
      ttlMs: 3_600_000,
    });
    const first = await storage.mailbox('hop1').next();
    const envelope = { ...fixed, origin: 'sender', expiresAt: first.envelope.expiresAt };
    expect(first.envelope).toEqual({ ...envelope, hops: 0, headers: { kept: '1', replaced: '1' } });
    expect(envelope.expiresAt.getTime()).toBeGreaterThan(first.message.arrivedAt.getTime());

    expect(await first.relay('hop2', { headers: { replaced: '2' } })).toMatchObject({ id, duplicate: false });
    const second = await storage.mailbox('hop2').next();
    expect([second.message.id, second.message.from, textOf(second)]).toEqual([id, 'hop1', 'a']);

    expect((await second.forward('hop3', 'b')).id).not.toBe(id);
    const third = await storage.mailbox('hop3').next();
    expect(textOf(third)).toBe('b');
    expect(third.envelope).toEqual({ ...envelope, origin: 'hop2', hops: 2, headers: { kept: '1', replaced: '2' } });
    await third.ack();
  });

  test('a plain message stays plain when it is forwarded', async () => {
    await sender.send('plain', 'a');
    await (await storage.mailbox('plain').next()).forward('plain', 'b');
    expect((await storage.mailbox('plain').next()).envelope).toEqual({ headers: {}, hops: 0 });
  });

  test('a message in a loop becomes a dead letter, with its envelope', async () => {
    const inbox = storage.mailbox('loop');
    await sender.send('loop', 'a', { hopLimit: 2 });
    for (let delivery; (delivery = await inbox.next({ waitMs: 0 }));) await delivery.relay('loop');
    expect(await take(inbox.deadLetters())).toMatchObject([{ envelope: { hopLimit: 2, origin: 'sender' } }]);
  });

  test('large content is delivered whole, and passed on', async () => {
    const home = scratch();
    onTestFinished(home.remove);
    const file = join(home.path, 'large');
    writeFileSync(file, Buffer.alloc((1 << 20) + 1, 'x'));
    const command = (...words) =>
      run(binary, ['message', ...words, '--endpoints', cluster.options.addresses[0]], { maxBuffer: 2 << 20 });
    await command('store', '--id=large', '--from=sender', '--to=large1', `--file=${file}`);
    await (await storage.mailbox('large1').next()).relay('large2');
    const second = await storage.mailbox('large2').next();
    expect(Buffer.from(second.message.content).equals(Buffer.alloc((1 << 20) + 1, 'x'))).toBe(true);
    await second.forward('large3', second.message.content);
    expect((await storage.mailbox('large3').next()).message).toMatchObject({ id: 'large', from: 'large2' });
    expect((await command('get', 'large', '--raw')).stdout.length).toBe((1 << 20) + 1);
  });

  test.runIf(client === 'native')('large content is sent', async () => {
    const content = Buffer.alloc(5_000_000, 'abc');
    await sender.send('large4', content);
    expect(content.equals((await storage.mailbox('large4').next()).message.content)).toBe(true);
  });

  test('a dead letter is traced, and redriven to another mailbox', async () => {
    const { id } = await sender.send('traced', 'order');
    await (await storage.mailbox('traced').next()).reject('no such customer');
    const { fates } = await storage.mailboxes().trace(id);
    expect(fates).toMatchObject([{ id, state: 'dead', mailbox: 'traced', lastError: 'no such customer' }]);
    expect(await storage.mailbox('traced').redrive([id], { to: 'review' })).toBe(1);
    expect(textOf(await storage.mailbox('review').next())).toBe('order');
  });

  test('delays, ordering keys and expiry are counted', async () => {
    const inbox = storage.mailbox('keys');
    await sender.sendMany([
      { to: 'keys', content: 'late', delayMs: 3_600_000 },
      { to: 'keys', content: 'first', orderingKey: 'k' },
      { to: 'keys', content: 'second', orderingKey: 'k' },
    ]);
    const batch = await inbox.receive(10);
    expect(batch.map(textOf)).toEqual(['first']);
    expect(await inbox.status()).toMatchObject({ claimed: 1, delayed: 2, blocked: 1 });
    await inbox.ack(batch);
    expect(textOf(await inbox.next())).toBe('second');

    await sender.send('keys', 'stale', { ttlMs: 1 });
    await until('the expiry', async () => (await inbox.status()).discarded.expired === 1);
    expect(await inbox.next({ waitMs: 0 })).toBeUndefined();
  });

  test('a publication reaches each subscriber once, unless that is full', async () => {
    const [all, paid] = [storage.mailbox('all'), storage.mailbox('paid')];
    await Promise.all([all.subscribe('orders.>'), all.subscribe('orders.eu.*')]);
    await paid.subscribe('orders.*.paid', { maxPending: 1 });
    expect(await take(paid.subscriptions())).toEqual([{ mailbox: 'paid', subject: 'orders.*.paid', maxPending: 1 }]);
    expect(await take(storage.mailboxes().subscriptions())).toHaveLength(3);

    const publish = (content, options) => sender.publish('orders.eu.paid', content, options);
    expect(await publish('a', { dedupKey: 'k', replyTo: 'r' })).toMatchObject({ subscribers: 2, missed: 0 });
    expect(await publish('a', { dedupKey: 'k' })).toMatchObject({ duplicate: true });
    expect(await publish('b')).toMatchObject({ subscribers: 1, missed: 1 });
    expect((await paid.status()).discarded).toEqual({ dropped: 0, expired: 0, missed: 1 });
    expect((await paid.next()).envelope).toMatchObject({ subject: 'orders.eu.paid', replyTo: 'r' });
    expect((await all.receive(10)).map(textOf)).toEqual(['a', 'b']);

    await paid.unsubscribe('orders.*.paid');
    expect(await publish('c')).toMatchObject({ subscribers: 1, missed: 0 });
    await expect(paid.unsubscribe('orders.*.paid')).rejects.toMatchObject({ details: { kind: 'subscription' } });
  });

  test('a subscription ends with its lease', async () => {
    const lease = await storage.lease(600_000);
    const inbox = storage.mailbox('leased');
    await inbox.subscribe('leased', { lease });
    expect(await take(inbox.subscriptions())).toEqual([{ mailbox: 'leased', subject: 'leased', lease: lease.id }]);
    await lease.release();
    expect((await sender.publish('leased', 'a')).subscribers).toBe(0);
  });

  test('an acknowledgement sends, relays and publishes at one revision', async () => {
    const [inbox, next] = [storage.mailbox('step'), storage.mailbox('next-step')];
    await next.subscribe('steps');
    await sender.sendMany(to('step', ['done', 'relayed']));
    const batch = await inbox.receive(2);
    const result = await inbox.ack(batch, {
      send: to('next-step', ['sent']),
      relay: [{ delivery: batch[1], to: 'next-step' }],
      publish: [{ subject: 'steps', content: 'published' }],
    });
    const { revision } = result;
    expect(result).toMatchObject({
      sent: [{ revision }],
      relayed: [{ revision, id: batch[1].message.id }],
      published: [{ revision, subscribers: 1 }],
    });
    expect((await next.receive(10)).map(textOf)).toEqual(['sent', 'relayed', 'published']);
    expect((await inbox.status()).depth).toBe(0);
  });

  test('a publication in a transaction takes effect with it, or not at all', async () => {
    const inbox = storage.mailbox('outbox');
    await inbox.subscribe('saved');
    const save = (content, more) =>
      storage.transactions.run(async (scope) => {
        await storage.namespace('orders', scope).set('last', content);
        await sender.publish('saved', content, scope);
        await more(scope);
      });
    await save('committed', async () => expect((await inbox.status()).depth).toBe(0));
    const ignoreFailure = (scope) => sender.publish('saved', 7, scope).catch(() => undefined);
    await expect(save('rolled back', ignoreFailure)).rejects.toMatchObject({ name: 'Refused' });
    expect((await inbox.receive(10)).map(textOf)).toEqual(['committed']);
    expect(await storage.namespace('orders').get('last')).toBe('committed');
  });

  test('a mailbox is purged', async () => {
    const inbox = storage.mailbox('purged');
    await sender.sendMany(to('purged', ['dead', 'claimed', 'ready']));
    await (await inbox.receive(2))[0].reject('bad');
    expect(await inbox.purge({ deadLettersOnly: true })).toBe(1);
    expect(await inbox.status()).toMatchObject({ depth: 2, deadLetters: 0 });
    expect([await inbox.purge(), await inbox.purge()]).toEqual([2, 0]);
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

  test('a message has its envelope in watches, deliveries and dead letters', async () => {
    const envelope = { headers: { tenant: 'acme' }, correlationId: '7', hops: 0 };
    const watch = storage.mailboxes().watch({ to: 'enveloped' });
    await watch.started;
    await sender.send('enveloped', 'a', { headers: envelope.headers, correlationId: '7' });
    const delivery = await storage.mailbox('enveloped').next();
    await delivery.reject('unreadable');

    const [live] = await take(watch, 1);
    const [current] = await take(storage.mailboxes().watch({ to: 'enveloped', current: true }), 1);
    const [dead] = await storage.mailbox('enveloped').deadLetters().toArray();
    for (const message of [live.value, current.value, delivery.message, dead.message]) {
      expect(message.envelope).toEqual(envelope);
    }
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
    ['headers.n', () => sender.send('a', 'b', { headers: { n: 1 } })],
    ['hopLimit', () => sender.send('a', 'b', { hopLimit: 0 })],
    ['messages[0].ttlMs', () => sender.sendMany([{ to: 'a', content: 'b', ttlMs: 0 }])],
    ['subject', () => sender.publish('', 'a')],
    ['subject', () => sender.subscribe('a.>.b')],
    ['publish[0].subject', () => sender.ack([], { publish: [{ content: 'a' }] })],
    ['relay[0].delivery', () => sender.ack([], { relay: [{ to: 'a', delivery: 'an id' }] })],
    ['deadletters', () => sender.purge({ deadletters: true })],
    ['prefetch', () => sender.consumer({ prefetch: 1_001 })],
    ['delivery', () => sender.consumer().ack('an id')],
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
