// `Mailbox.run`, through the native client and over Connect.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { Cluster, until } from './support/cluster.js';
import { captureWarnings, connect, emptied, gate, HOUR_MS, recordCalls, start, textOf } from './support/runs.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());

const SECOND_TIER = { tags: 'second-tier' };
const never = () => new Promise(() => {});

let warnings;
beforeEach(() => {
  warnings = captureWarnings();
});

describe.each(Object.keys(CLIENTS))('%s', (client) => {
  let mailboxes = 0;

  /** A new mailbox with these messages. */
  async function filled(contents, { storage, ...options } = {}) {
    const store = storage ?? (await connect(client, cluster.options));
    const inbox = store.mailbox(`${client}-${(mailboxes += 1)}`, { claimMs: HOUR_MS, ...options });
    await inbox.sendMany(contents.map((content) => ({ to: inbox.name, content })));
    return inbox;
  }

  test('the last attempt after a lost claim runs with no other message', async () => {
    const storage = await connect(client, cluster.options);
    const inbox = await filled(['suspect'], { storage });
    await inbox.configure({ maxDeliveries: 2 });
    const [suspect] = await take(inbox, 1);
    const gates = { first: gate(), suspect: gate() };
    const events = [];
    const handle = async ({ message }) => {
      events.push(`got ${textOf(message)}`);
      await gates[textOf(message)]?.opened;
      events.push(`done ${textOf(message)}`);
    };
    start(inbox, handle, { concurrency: 3 });
    await inbox.send(inbox.name, 'first');
    await until('the first message', () => events.length > 0);
    const calls = recordCalls(storage);
    await suspect.extend({ claimMs: 100 });
    const standsBy = ({ method, request }) => method === 'Consume' && request.waitMs && !request.maxMessages;
    await until('the end of the claim', () => events.length > 1 || calls.some(standsBy));
    gates.first.open();
    await until('the suspect', () => events.includes('got suspect'));
    await inbox.send(inbox.name, 'last');
    gates.suspect.open();
    await emptied(inbox);
    expect(events).toEqual(['first', 'suspect', 'last'].flatMap((text) => [`got ${text}`, `done ${text}`]));
  });

  test('a handler that returns has acknowledged, and the status tells the life of the run', async () => {
    const inbox = await filled(['a', 'b']);
    const seen = [];
    const run = start(inbox, ({ message }) => seen.push(textOf(message)));
    await emptied(inbox);
    await inbox.send(inbox.name, 'c');
    await emptied(inbox);
    expect(await run.stop()).toBeUndefined();
    expect(seen).toEqual(['a', 'b', 'c']);
    // An overloaded machine may degrade it in between.
    const states = run.statuses.map(({ state }) => state).filter((state) => state !== 'degraded');
    expect([...new Set(states)]).toEqual(['starting', 'connected', 'ended']);
  });

  test('what a handler has settled stays so, even if it did not await the call', async () => {
    const inbox = await filled(['nack', 'reject', 'forward', 'batch']);
    const outbox = await filled([]);
    const actions = {
      nack: (delivery) => void delivery.nack({ delayMs: HOUR_MS }),
      reject: (delivery) => void delivery.reject('on purpose'),
      forward: (delivery) => delivery.forward(outbox.name, 'on').then(() => Promise.reject(new Error('too late'))),
      batch: (delivery) => inbox.nack([delivery], { delayMs: HOUR_MS }),
    };
    const acks = vi.spyOn(inbox, 'ack');
    const run = start(inbox, (delivery) => actions[textOf(delivery.message)](delivery));
    await until('both delays', async () => (await inbox.status()).delayed === 2);
    await run.stop();
    expect(await inbox.status()).toMatchObject({ depth: 2, deadLetters: 1 });
    expect((await outbox.status()).depth).toBe(1);
    expect(acks).not.toHaveBeenCalled();
  });

  test('a message that keeps failing is retried with backoff, and becomes a dead letter', async () => {
    const inbox = await filled(['bad', 'flaky']);
    const nacks = vi.spyOn(inbox, 'nack');
    const handler = async ({ message, deliveryCount }) => {
      if (textOf(message) === 'bad' || deliveryCount === 1) throw new Error(`attempt ${deliveryCount}`);
    };
    start(inbox, handler, { maxAttempts: 4, retryDelayMs: 10 });
    await emptied(inbox);
    expect(await take(inbox.deadLetters())).toMatchObject([{ deliveryCount: 4, reason: 'attempt 4' }]);
    const ofBad = nacks.mock.calls.filter(([[{ message }]]) => textOf(message) === 'bad');
    expect(ofBad.map(([, { delayMs }]) => delayMs)).toEqual([10, 20, 40]);
    expect(warnings()).toContain('the handler has failed on delivery 4');
  });

  test('a message that waits for its retry lets later ones pass', async () => {
    const inbox = await filled(['bad', 'good']);
    start(inbox, ({ message }) => expect(textOf(message)).toBe('good'), { retryDelayMs: HOUR_MS });
    await until('the good message', async () => (await inbox.status()).depth === 1);
    expect(await inbox.status()).toMatchObject({ delayed: 1, deadLetters: 0 });
  });

  test('whatever is thrown becomes a reason that the store accepts', async () => {
    const thrown = [new Error('😀'.repeat(100)), 'half \ud83d', undefined, Object.create(null), new RangeError()];
    const inbox = await filled(Object.keys(thrown));
    const handler = ({ message }) => {
      throw thrown[textOf(message)];
    };
    start(inbox, handler, { maxAttempts: 1 });
    await emptied(inbox);
    const reasons = (await take(inbox.deadLetters())).map(({ reason }) => reason);
    expect(reasons).toEqual(['😀'.repeat(63), 'half \ufffd', 'undefined', 'an object', 'RangeError']);
  });

  test('slow handlers hold only their own messages', async () => {
    const inbox = await filled([...'abcdefgh']);
    const gates = [];
    start(inbox, () => gates[gates.push(gate()) - 1].opened, { concurrency: 3, shutdownTimeoutMs: 0 });
    await until('three handlers', () => gates.length >= 3);
    expect(await inbox.status()).toMatchObject({ claimed: 3, ready: 5 });
    gates[1].open();
    await until('the next handler', () => gates.length >= 4);
    await until('the release', async () => (await inbox.status()).ready === 4);
    expect(await inbox.status()).toMatchObject({ claimed: 3, depth: 7 });
    expect(gates).toHaveLength(4);
  });

  test('a fast handler gets growing batches, whose requests carry the acknowledgements', async () => {
    const storage = await connect(client, cluster.options);
    const contents = Array.from({ length: 1_000 }, (_, n) => String(n));
    const inbox = await filled(contents, { storage });
    const calls = recordCalls(storage);
    const seen = [];
    const run = start(inbox, ({ message }) => seen.push(textOf(message)) === 900 && void run.stop());
    await run.ended;
    expect(seen).toEqual(contents.slice(0, 900));
    expect(calls.length).toBeLessThan(50);
    expect(calls[0].request).toMatchObject({ maxMessages: 1, prefetch: true });
    expect(Math.max(...calls.map(({ request }) => request.maxMessages ?? 0))).toBeLessThanOrEqual(256);
    expect(await inbox.status()).toMatchObject({ depth: 100, ready: 100 });
    expect(await inbox.next()).toMatchObject({ deliveryCount: 1 });
  });

  test('an acknowledgement does not wait for a receive that is on its way', async () => {
    const storage = await connect(client, cluster.options);
    const inbox = await filled(['a'], { storage });
    const calls = recordCalls(storage);
    start(inbox, () => until('the next receive', () => calls.length > 1), { concurrency: 2 });
    await emptied(inbox);
    expect(calls.find(({ request }) => request.acknowledge?.length).request.maxMessages).toBe(0);
  });

  test('a delivery that was lost in a prefetched batch is no attempt', async () => {
    const storage = await connect(client, cluster.options);
    const inbox = await filled([...'abc'], { storage });
    const lease = await storage.lease(HOUR_MS);
    const consumer = storage.mailbox(inbox.name, { lease }).consumer();
    consumer.ack(await consumer.next());
    await consumer.next();
    await consumer.next();
    await lease.release();
    const seen = [];
    const handler = ({ message, deliveryCount, attempt }) => {
      if (textOf(message) === 'b') seen.push([deliveryCount, attempt]);
      throw new Error('fails');
    };
    start(inbox, handler, { maxAttempts: 2, retryDelayMs: 0 });
    await emptied(inbox);
    expect(seen).toEqual([
      [2, 1],
      [3, 2],
    ]);
  });

  test('a run whose handlers are all busy stands by for requests', async () => {
    const storage = await connect(client, cluster.options);
    const inbox = await filled(['slow'], { storage });
    const calls = recordCalls(storage);
    const { opened, open } = gate();
    start(inbox, ({ isRequest }) => (isRequest ? 'pong' : opened));
    await until('the call', () => calls.some(({ request }) => request.maxMessages === 0 && request.waitMs > 0n));
    const replying = storage.mailbox('asker').request(inbox.name, 'ping', { timeoutMs: 60_000 });
    await until('the request', async () => (await inbox.status()).ready === 1);
    open();
    expect(textOf(await replying)).toBe('pong');
  });

  test('a request takes the options of a message', async () => {
    const inbox = await filled([]);
    const handler = vi.fn();
    await start(inbox, handler).reaches('connected');
    const envelope = { headers: { a: 'b' }, orderingKey: 'key', correlationId: '7' };
    const ask = () => inbox.request(inbox.name, 'ping', { ...envelope, dedupKey: 'once' });
    await ask();
    await expect(ask()).rejects.toMatchObject({ name: 'AlreadyExists' });
    expect(handler.mock.calls.map(([delivery]) => delivery.envelope)).toMatchObject([envelope]);
  });

  test('the context of a handler serves as the options of a call', async () => {
    const inbox = await filled(['a']);
    start(inbox, (_, context) => inbox.status(context), { maxAttempts: 1 });
    await emptied(inbox);
    expect((await inbox.status()).deadLetters).toBe(0);
  });

  test('a handler that times out has failed, and counts as busy until it ends', async () => {
    const inbox = await filled(['slow', 'next']);
    const { opened, open } = gate();
    const signals = [];
    const handler = (_, { signal }) => signals.push(signal) === 1 && opened;
    const run = start(inbox, handler, { handlerTimeoutMs: 50, maxAttempts: 1 });
    await until('the status', () => run.statuses.at(-1).reason?.includes('still running after their timeout'));
    expect(signals.map(({ reason }) => reason.name)).toEqual(['TimeoutError']);
    expect(await take(inbox.deadLetters())).toMatchObject([{ reason: 'it took longer than 50 ms' }]);
    expect((await inbox.status()).ready).toBe(1);
    open();
    await emptied(inbox);
    await run.reaches('connected');
  });

  test('a run that is stopped lets its handlers finish, and takes nothing more', async () => {
    const inbox = await filled(['a', 'b']);
    const { opened, open } = gate();
    const signals = [];
    const run = start(inbox, (_, { signal }) => signals.push(signal) && opened, { shutdownTimeoutMs: HOUR_MS });
    await until('the handler', () => signals.length > 0);
    const stopping = run.stop();
    expect((await inbox.status()).claimed).toBe(1);
    expect(run.statuses.at(-1).state).not.toBe('ended');
    open();
    await stopping;
    expect(signals.map(({ aborted }) => aborted)).toEqual([false]);
    expect((await inbox.receive(10)).map(({ message }) => textOf(message))).toEqual(['b']);
    await until('the acknowledgement', async () => (await inbox.status()).depth === 1);
  });

  test('after the shutdown timeout handlers are aborted, and their messages released', async () => {
    const inbox = await filled(['obeys', 'ignores']);
    const signals = [];
    const handler = (_, { signal }) => (signals.push(signal) === 1 ? once(signal, 'abort') : never());
    const run = start(inbox, handler, { concurrency: 2, shutdownTimeoutMs: 20 });
    await until('the handlers', () => signals.length === 2);
    await run.stop();
    expect(signals.map(({ reason }) => reason.name)).toEqual(['AbortError', 'AbortError']);
    await until('the release', async () => (await inbox.status()).ready === 2);
    expect(await inbox.receive(10)).toMatchObject([{ deliveryCount: 1 }, { deliveryCount: 1 }]);
  });

  test('closing the store ends the run, and releases its messages, even from a handler', async () => {
    const storage = await connect(client, cluster.options);
    const inbox = await filled(['a', 'b'], { storage });
    await start(inbox, () => storage.close(), { concurrency: 2, shutdownTimeoutMs: HOUR_MS }).ended;
    await storage.close();
    const rest = await (await connect(client, cluster.options)).mailbox(inbox.name).receive(10, { waitMs: 0 });
    expect(rest).toMatchObject([{ deliveryCount: 1 }, { deliveryCount: 1 }]);
    await expect(inbox.run(never)).rejects.toMatchObject({ name: 'Unavailable' });
  });

  test('a run whose lease or lock has ended throws', async () => {
    const storage = await connect(client, cluster.options);
    const lease = await storage.lease(HOUR_MS);
    const held = await storage.lock(`${client}-lock`, { ttlMs: HOUR_MS }).acquire();
    const leased = await filled([], { storage, lease });
    const fenced = await filled([], { storage: held.storage });
    const runs = [start(leased, never), start(fenced, never)];
    for (const run of runs) await run.reaches('connected');
    await Promise.all([lease.release(), held.release()]);
    for (const { name } of [leased, fenced]) await storage.mailbox('sender').send(name, 'text');
    await expect(runs[0].ended).rejects.toMatchObject({ name: 'NotFound', details: { kind: 'lease' } });
    await expect(runs[1].ended).rejects.toMatchObject({ name: 'LockLost' });
    for (const run of runs) expect(run.statuses.at(-1)).toEqual({ state: 'ended' });
  });

  test('mistakes are thrown at the start, and claim nothing', async () => {
    const inbox = await filled(['a']);
    const mistakes = {
      concurrency: 1_001,
      maxAttempts: 0,
      retryDelayMs: -1,
      handlerTimeoutMs: 2 ** 31,
      shutdownTimeoutMs: '1',
      onStatus: true,
      onUndeliverable: {},
      signal: 'stop',
      prefetch: 1,
    };
    for (const [field, value] of Object.entries(mistakes))
      await expect(inbox.run(never, { [field]: value })).rejects.toMatchObject({ details: { field } });
    await expect(inbox.run()).rejects.toMatchObject({ details: { field: 'handler' } });
    // Only the store knows this limit.
    const hasty = (await connect(client, cluster.options)).mailbox(inbox.name, { claimMs: 1 });
    await expect(hasty.run(never)).rejects.toMatchObject({ name: 'InvalidArgument' });
    await inbox.run(never, { signal: AbortSignal.abort() });
    expect((await inbox.status()).ready).toBe(1);
  });

  test('a status listener that throws does not end the run', async () => {
    const inbox = await filled(['a']);
    start(inbox, () => {}, { onStatus: () => JSON.parse('') });
    await emptied(inbox);
    expect(warnings()).toContain('onStatus has thrown');
  });

  test('notices about routed mail bypass the handler', async () => {
    const node = `${client}-node`;
    const mesh = { mesh: { name: client, allow_join: 'OPEN' }, nodes: [{ name: node, ip_address: '10.0.0.1' }] };
    writeFileSync(join(cluster.directory, 'mesh.json'), JSON.stringify(mesh));
    await cluster.command('mesh', 'apply', 'mesh.json');
    const origin = await filled([]);
    const sendNowhere = async () => {
      const { id } = await origin.send(node, 'lost', { destination: 'nowhere', correlationId: '7' });
      // What the engine of the node would do.
      const routed = await fetch(`http://${cluster.addresses[0]}/meshstore.v1.Mailbox/Route`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ mailbox: node, includeReady: true }),
      });
      expect(routed.status).toBe(200);
      await emptied(origin);
      return id;
    };
    const handler = vi.fn();
    const notices = [];
    const listening = start(origin, handler, { onUndeliverable: (notice) => notices.push(notice) });
    const messageId = await sendNowhere();
    await listening.stop();
    expect(notices).toEqual([{ messageId, destination: 'nowhere', correlationId: '7', reason: 'no-such-node', node }]);

    start(origin, handler);
    const second = await sendNowhere();
    expect(warnings()).toContain(`the message ${second} to nowhere was not delivered: no-such-node`);
    expect(handler).not.toHaveBeenCalled();
  });

  test('a handler that outlasts its claim keeps its message', SECOND_TIER, async () => {
    const claimMs = 6_000;
    const inbox = await filled(['slow'], { claimMs });
    const { opened, open } = gate();
    const handler = vi.fn(() => opened);
    start(inbox, handler, { concurrency: 2 });
    await until('the handler', () => handler.mock.calls.length > 0);
    // Two later claims of the same length run out meanwhile.
    const witness = await filled(['witness'], { claimMs });
    for (const deliveryCount of [1, 2, 3]) expect(await witness.next()).toMatchObject({ deliveryCount });
    open();
    await emptied(inbox);
    expect(handler).toHaveBeenCalledOnce();
  });

  test('a run waits out an outage, also at its start, and settles what it has handled', SECOND_TIER, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const inbox = await filled(['before'], { storage: await connect(client, own.options) });
    const hasty = await connect(client, { ...own.options, deadlineMs: 2_000 });
    const { opened, open } = gate();
    const seen = [];
    const handler = ({ message }) => seen.push(textOf(message)) && opened;
    const running = hasty.mailbox(inbox.name, { claimMs: HOUR_MS });
    const calls = recordCalls(hasty);
    const run = start(running, handler, { concurrency: 2 });
    await until('the handler', () => seen.length > 0);

    await own.kill(1);
    open();
    const late = start(hasty.mailbox('late'), never);
    await Promise.all([run.reaches('degraded'), late.reaches('degraded')]);
    const { since } = run.statuses.at(-1);
    await until(
      'acknowledgements that fail',
      () => calls.filter(({ request }) => request.acknowledge?.length).length > 2,
    );
    expect(run.statuses.at(-1)).toEqual({ state: 'degraded', since, reason: expect.stringMatching(/./) });

    await own.restart(1);
    await Promise.all([run.reaches('connected'), late.reaches('connected')]);
    await inbox.send(inbox.name, 'after');
    await emptied(inbox);
    expect(seen).toEqual(['before', 'after']);
  });

  test('a run notices a store that is silent, and can be stopped meanwhile', SECOND_TIER, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const inbox = await filled(['a'], { storage: await connect(client, own.options) });
    const handler = vi.fn(never);
    const run = start(inbox, handler, { concurrency: 2, shutdownTimeoutMs: 0 });
    await until('the handler', () => handler.mock.calls.length > 0);
    await own.pause(1);
    await run.reaches('degraded');
    expect(run.statuses.at(-1).reason).toBe('the store does not respond');
    await run.stop();
    expect(warnings()).toContain('the last messages may be delivered again');
    await own.restart(1);
  });
});

test('a missing permission ends a run at its start, and a revoked token only degrades it', SECOND_TIER, async () => {
  let shopToken;
  const prepare = async (unstarted) =>
    (shopToken = await unstarted.command('security', 'token', 'add', 'tls', '--service', 'shop'));
  const secure = await Cluster.start({ tls: true, prepare });
  onTestFinished(() => secure.stop());
  const options = { ...secure.options, tls: { ca: secure.read('tls/ca.crt') } };
  const shop = await connect('native', { ...options, token: shopToken });
  await expect(shop.mailbox('inbox').run(never)).rejects.toMatchObject({ name: 'PermissionDenied' });

  const tokenFile = join(secure.directory, 'rotating.token');
  const token = await secure.newToken();
  writeFileSync(tokenFile, token);
  const run = start((await connect('native', { ...options, tokenFile, deadlineMs: 5_000 })).mailbox('inbox'), never);
  await run.reaches('connected');
  await secure.revoke(token);
  await until('the refusal', () => run.statuses.at(-1).reason?.includes('not authenticated'));
  writeFileSync(tokenFile, await secure.newToken());
  await run.reaches('connected');
});
