// Requests and replies, through the native client and over Connect.

import { setTimeout as sleep } from 'node:timers/promises';

import { afterAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { CLIENTS } from './support/backends.js';
import { Cluster, until } from './support/cluster.js';
import { captureWarnings, connect, HOUR_MS, start, textOf } from './support/runs.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());

const SECOND_TIER = { tags: 'second-tier' };
const PATIENT = { timeoutMs: 100_000 };
const LOST_CLAIM = { name: 'NotFound', details: { kind: 'claim' } };

beforeEach(() => {
  captureWarnings();
});

describe.each(Object.keys(CLIENTS))('%s', (client) => {
  let mailboxes = 0;

  /** A caller, and a new mailbox that has one claimed message. So it counts as served, however slow its consumer is. */
  async function pair(options = cluster.options) {
    const storage = await connect(client, options);
    const server = storage.mailbox(`${client}-${(mailboxes += 1)}`, { claimMs: HOUR_MS });
    await server.send(server.name, 'placeholder');
    await server.next();
    return { storage, caller: storage.mailbox('caller'), server };
  }

  /**
   * Lets a request time out while a consumer holds it. On an overloaded machine the store may not have delivered it, or confirmed
   * its withdrawal, in time. Then it tries again. `request` gets the number of the attempt, and sends it as the content.
   */
  async function timedOutInHand(server, request) {
    for (let attempt = 0; ; attempt += 1) {
      const stop = new AbortController();
      const receiving = server.next({ signal: stop.signal }).catch(() => undefined);
      const error = await request(attempt).catch((thrown) => thrown);
      expect(error).toMatchObject({ name: 'DeadlineExceeded' });
      stop.abort();
      const delivery = await receiving;
      const isThisOne = delivery && textOf(delivery.message) === String(attempt);
      if (isThisOne && !error.mayHaveApplied) return { delivery, error };
    }
  }

  test('what a handler returns is the reply', async () => {
    const { caller, server } = await pair();
    const results = { text: '4.20', bytes: new Uint8Array([52]), nothing: undefined, object: { price: 4 } };
    start(server, async ({ message }) => results[textOf(message)]);
    const reply = async (kind) => textOf(await caller.request(server.name, kind, PATIENT));
    expect([await reply('text'), await reply('bytes'), await reply('nothing')]).toEqual(['4.20', '4', '']);
    await expect(reply('object')).rejects.toThrow("handler's result: must be a Uint8Array or a string");
  });

  test('each request gets its own reply, and nothing is left', async () => {
    const { caller, server } = await pair();
    const handler = (delivery) => {
      const headers = { from: delivery.message.from, isRequest: String(delivery.isRequest) };
      return delivery.reply(`${textOf(delivery.message)}!`, { headers });
    };
    start(server, handler, { concurrency: 4 });
    const texts = [...'abcdefgä'];
    const replies = await Promise.all(texts.map((text) => caller.request(server.name, text, PATIENT)));
    expect(replies).toStrictEqual(
      texts.map((text) => ({
        from: server.name,
        content: new TextEncoder().encode(`${text}!`),
        headers: { from: 'caller', isRequest: 'true' },
      })),
    );
    expect([(await server.status()).depth, (await caller.status()).depth]).toEqual([1, 0]);
  });

  test('a handler that returns gives an empty reply, and one that fails its error, without a retry', async () => {
    const { caller, server } = await pair();
    const actions = {
      returns: () => undefined,
      fails: () => Promise.reject(new Error('no such\norder')),
      hasty: (delivery) => void delivery.reply('not awaited'),
    };
    start(server, (delivery) => actions[textOf(delivery.message)](delivery));
    expect(textOf(await caller.request(server.name, 'returns', PATIENT))).toBe('');
    expect(textOf(await caller.request(server.name, 'hasty', PATIENT))).toBe('not awaited');
    await expect(caller.request(server.name, 'fails', PATIENT)).rejects.toMatchObject({
      name: 'Refused',
      message: `refused: the handler of ${server.name} failed: no such\norder`,
    });
    expect(await server.status()).toMatchObject({ depth: 1, deadLetters: 0 });
  });

  test('a request that nobody serves fails, and is not sent', async () => {
    const { storage, caller } = await pair();
    await expect(caller.request('nobody', 'hello', PATIENT)).rejects.toMatchObject({
      name: 'NotFound',
      details: { kind: 'consumer', name: 'nobody' },
    });
    expect((await storage.mailbox('nobody').status()).depth).toBe(0);
  });

  test('a request that times out is withdrawn, and its reply fails', async () => {
    const { caller, server } = await pair();
    const request = (attempt) => caller.request(server.name, String(attempt), { timeoutMs: 250 * 2 ** attempt });
    const { delivery, error } = await timedOutInHand(server, request);
    expect(error.message).toMatch(new RegExp(`^deadline of \\d+ ms passed, waiting for the reply of ${server.name}$`));
    await expect(delivery.reply('late')).rejects.toMatchObject(LOST_CLAIM);
  });

  test('a signal or closing the store ends the wait', async () => {
    const { storage, caller, server } = await pair();
    const stop = new AbortController();
    const aborted = caller.request(server.name, 'a', { ...PATIENT, signal: stop.signal }).catch((error) => error);
    const closed = caller.request(server.name, 'b', PATIENT).catch((error) => error);
    await until('the requests', async () => (await server.status()).ready === 2);
    stop.abort('stop');
    expect(await aborted).toBe('stop');
    await storage.close();
    expect(await closed).toMatchObject({ name: 'OutcomeUnknown', mayHaveApplied: true });
    await expect(caller.request(server.name, 'c')).rejects.toMatchObject({ name: 'Unavailable' });
  });

  test('the reply to a plain message goes to its replyTo, with its correlation id', async () => {
    const { storage, caller, server } = await pair();
    const replies = storage.mailbox(`${server.name}-replies`);
    await caller.send(server.name, 'question', { replyTo: replies.name, correlationId: '7' });
    const delivery = await server.next();
    expect(delivery.isRequest).toBe(false);
    await delivery.reply('answer');
    const { message, envelope } = await replies.next();
    expect([textOf(message), message.from, envelope.correlationId]).toEqual(['answer', server.name, '7']);
    await expect(delivery.ack()).rejects.toMatchObject(LOST_CLAIM);
  });

  test('mistakes are refused, and change nothing', async () => {
    const { caller, server } = await pair();
    await caller.send(server.name, 'expects no reply');
    const delivery = await server.next();
    const mistakes = [
      { field: 'timeoutMs', call: () => caller.request(server.name, '', { timeoutMs: 0 }) },
      { field: 'timeoutMs', call: () => caller.request(server.name, '', { timeoutMs: 300_001 }) },
      { field: 'timeout', call: () => caller.request(server.name, '', { timeout: 1 }) },
      { field: 'to', call: () => caller.request('', '') },
      { field: 'content', call: () => caller.request(server.name, {}) },
      { field: 'replyTo', call: () => delivery.reply('') },
    ];
    for (const { field, call } of mistakes) await expect(call()).rejects.toMatchObject({ details: { field } });
    const large = caller.request(server.name, new Uint8Array((1 << 20) + 1), PATIENT);
    await expect(large).rejects.toMatchObject({ name: 'InvalidArgument' });
    expect(await server.status()).toMatchObject({ depth: 2, claimed: 2 });
  });

  test('a request is sent once, although its reply takes many calls and a restart', SECOND_TIER, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const { server } = await pair(own.options);
    const caller = (await connect(client, { ...own.options, deadlineMs: 2_000 })).mailbox('caller');
    const replying = caller.request(server.name, 'question', PATIENT);
    const delivery = await server.next();
    // Longer than a node holds a call, and then than the deadline of the caller.
    await sleep(6_000);
    await own.kill(1);
    await sleep(3_000);
    await own.restart(1);
    await delivery.reply('answer');
    expect(textOf(await replying)).toBe('answer');
    expect((await server.status()).depth).toBe(1);
  });

  test('a request that is sent late does not outlive the wait of its caller', SECOND_TIER, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const { caller, server } = await pair(own.options);
    // The node returns about 3 s before the timeout, so it still holds the late call then. An earlier return would prove nothing.
    let outageMs = 3_500;
    const requestDuringOutage = async (attempt) => {
      await own.kill(1);
      const killedAt = performance.now();
      const restarting = sleep(3_000).then(async () => {
        await own.restart(1);
        outageMs = Math.round(performance.now() - killedAt);
      });
      return caller.request(server.name, String(attempt), { timeoutMs: outageMs + 3_000 }).finally(() => restarting);
    };
    const { delivery } = await timedOutInHand(server, requestDuringOutage);
    await expect(delivery.reply('too late')).rejects.toMatchObject(LOST_CLAIM);
  });

  test('without a store a request ends with an unknown outcome, and is not sent later', SECOND_TIER, async () => {
    const own = await Cluster.start();
    onTestFinished(() => own.stop());
    const { storage, caller, server } = await pair(own.options);
    await own.kill(1);
    await expect(caller.request(server.name, 'lost', { timeoutMs: 100 })).rejects.toMatchObject({
      name: 'DeadlineExceeded',
      message: expect.stringContaining('the store did not respond'),
      mayHaveApplied: true,
    });
    await own.restart(1);
    // It waits for all calls that are still being tried.
    await storage.close();
    const { depth, discarded } = await (await connect(client, own.options)).mailbox(server.name).status();
    expect([depth, discarded.expired]).toEqual([1, 0]);
  });
});
