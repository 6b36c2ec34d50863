// Connections that break at each request of a write, and servers that crash.

import { open } from 'meshstore';
import { describe, expect, onTestFinished, test } from 'vitest';

import { numbered, openForTest } from '../support/backends.js';
import { until } from '../support/cluster.js';
import { Relay } from '../support/relay.js';
import { BACKENDS, useServers } from './support.js';

const servers = useServers();

describe.each(BACKENDS)('%s', (backend) => {
  /** One store, through a relay and directly. */
  async function behindRelay(settings = {}) {
    const server = servers[backend];
    const options = server.newStore();
    const relay = await Relay.start(server.port);
    onTestFinished(() => relay.stop());
    const direct = (await openForTest(options)).namespace();
    const url = server.url({ port: relay.port });
    // With a short deadline, a busy machine may need several attempts.
    const relayed = await until('a connection', () => openForTest({ ...options, url, ...settings }).catch(() => false));
    return { relay, relayed, direct };
  }

  /** Repeats a write, and yields its first request, then its second, and so on, until it gets through without being caught. */
  async function* eachRequest({ relay, relayed }, write) {
    for (let passed = 0; ; passed += 1) {
      await until('a connection', async () => (await relayed.set('warm', 1, { namespace: 'other' })).success);
      const intercepted = relay.intercept(passed);
      const outcome = write();
      const request = await Promise.race([intercepted, outcome.then(() => undefined)]);
      relay.disarm();
      if (request) yield { ...request, outcome };
      else if (!(await outcome).error) return;
    }
  }

  test('a write whose answer is lost is made once', async () => {
    const store = await behindRelay();
    const sums = [];
    for await (const { cut, deliver, outcome } of eachRequest(store, () => store.relayed.namespace().increment('n'))) {
      await deliver();
      cut();
      sums.push(await outcome);
    }
    expect(sums.length).toBeGreaterThan(2);
    expect(sums).toEqual(sums.map((_, n) => n + 1));
    expect(await store.direct.get('n')).toBe(sums.length + 1);
  });

  test('a request that arrives long after its connection broke changes nothing', async () => {
    const store = await behindRelay();
    const { direct } = store;
    for await (const { cut, deliver, outcome } of eachRequest(store, () => store.relayed.setMany(numbered(2)))) {
      cut();
      expect((await outcome).success).toBe(true);
      expect(await direct.delete('k0000')).toBe(true);
      await direct.set('k0001', 'newer');
      await deliver();
      expect(await direct.query({ and: [] })).toMatchObject([{ key: 'k0001', value: 'newer' }]);
    }
  });

  test('a writer that is cut off for good leaves all or nothing, and is told the truth', async () => {
    const store = await behindRelay({ deadlineMs: 2_000 });
    const { relay, relayed, direct } = store;
    await direct.setMany(numbered(3, () => 'first'));
    let round = 0;
    const write = () => {
      round += 1;
      return relayed.setMany(numbered(3, () => round));
    };
    // A request of the sweeper may shift the count, so that one pass misses the commit.
    await until('an unknown outcome', async () => {
      const told = [];
      for await (const { cut, deliver, outcome } of eachRequest(store, write)) {
        relay.isDown = true;
        await deliver();
        cut();
        const { success, error } = await outcome;
        const values = (await direct.query({ and: [] })).map(({ value }) => value);
        expect(values).toEqual(Array(3).fill(values[0]));
        if (!error?.mayHaveApplied) expect(values[0] === round).toBe(success);
        told.push(error?.name);
        relay.isDown = false;
      }
      return told.includes('OutcomeUnknown');
    });
  });

  test('a silent connection is replaced, and a write that was given up is not made later', async () => {
    const { relay, relayed, direct } = await behindRelay({ deadlineMs: 2_000 });
    relay.isSilent = true;
    expect((await relayed.set('late', 1)).error.mayHaveApplied).toBe(false);
    const stop = new AbortController();
    const aborted = relayed.namespace().set('aborted', 1, { signal: stop.signal });
    stop.abort();
    await expect(aborted).rejects.toThrow('aborted');
    relay.isSilent = false;
    await until('a new connection', async () => (await relayed.set('k', 1)).success);
    expect(await direct.list()).toEqual(['k']);
  });

  test('writes go on after a crash of the server, and none is lost or doubled', async () => {
    const server = servers[backend];
    const options = server.newStore();
    const handles = [await openForTest(options), await openForTest(options)];
    const sums = [];
    const writers = handles.map(async (storage) => {
      for (let n = 0; n < 60; n += 1) {
        if (sums.push(await storage.namespace().increment('n')) !== 30) continue;
        await server.crash();
        await expect(open({ ...options, deadlineMs: 500 })).rejects.toThrow(`${backend} cannot be reached`);
        await server.restart();
      }
    });
    await Promise.all(writers);
    expect(sums.toSorted((a, b) => a - b)).toEqual(sums.map((_, n) => n + 1));
  });
});
