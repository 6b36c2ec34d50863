// The session of the Connect client, through a `fetch` that loses answers of a real node.

import { fromBinary } from '@bufbuild/protobuf';
import { open } from 'meshstore/browser';
import { afterAll, afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { StorageSetRequestSchema } from '../dist/generated/meshstore/v1/storage_pb.js';
import { Cluster, until } from './support/cluster.js';

const cluster = await Cluster.start();
const realFetch = fetch;
afterAll(() => cluster.stop());
afterEach(() => vi.unstubAllGlobals());

async function values(name, options) {
  return (await open({ ...cluster.options, ...options })).namespace(name);
}

/** Calls `after` with the attempt of each `Set` that the node has answered. If it throws, the answer is lost. */
function afterEachSet(after) {
  vi.stubGlobal('fetch', async (url, request) => {
    const answer = await realFetch(url, request);
    if (url.endsWith('/Set')) await after(fromBinary(StorageSetRequestSchema, request.body).attempt);
    return answer;
  });
}

function lose() {
  throw new TypeError('Failed to fetch');
}

function endSession({ session }) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: `{"session":"${session}"}` };
  return realFetch(`http://${cluster.addresses[0]}/meshstore.v1.Session/CloseSession`, request);
}

test('a write whose answers are lost is executed once', async () => {
  const once = await values('once');
  afterEachSet(({ attempt }) => attempt < 3 && lose());
  await once.set('k', 1, { overwrite: false });
  expect((await once.getEntry('k')).info.version).toBe(1);
});

test('writes that are far ahead of an unanswered one wait for it', { tags: 'second-tier' }, async () => {
  const many = await values('many');
  let farthest = 0n;
  afterEachSet(async ({ sequence, answeredBelow }) => {
    if (sequence - answeredBelow > farthest) farthest = sequence - answeredBelow;
    if (sequence === 1n) await until('the last write of the window', () => farthest >= 999n);
  });
  await Promise.all(Array.from({ length: 1_100 }, (_, n) => many.set(`k${n}`, n, { overwrite: false })));
  expect(farthest).toBe(999n);
  expect(await many.count()).toBe(1_100);
});

test('a write that finds its session ended opens another', async () => {
  const again = await values('again');
  afterEachSet(endSession);
  await again.set('k', 1);
  expect((await again.set('k', 2)).version).toBe(2);
});

test('if the session ends after a lost answer, the outcome is unknown', async () => {
  const unknown = await values('unknown');
  afterEachSet((attempt) => attempt.attempt === 1 && endSession(attempt).then(lose));
  await expect(unknown.set('k', 1)).rejects.toMatchObject({ name: 'OutcomeUnknown', mayHaveApplied: true });
  expect((await unknown.getEntry('k')).info.version).toBe(1);
});

test('a write that is never answered may have been applied', async () => {
  const late = await values('late', { deadlineMs: 2_000 });
  afterEachSet(lose);
  await expect(late.set('k', 1)).rejects.toMatchObject({ name: 'DeadlineExceeded', mayHaveApplied: true });
});

test('a call that the nodes lack is tried once at each address', async () => {
  const counters = await values('lacking', { addresses: [...cluster.addresses, ...cluster.addresses] });
  let refusalsLeft = 3;
  vi.stubGlobal('fetch', (url, request) => {
    const isLacking = url.endsWith('/Increment') && refusalsLeft-- > 0;
    return realFetch(isLacking ? `${url}OfTheFuture` : url, request);
  });
  await expect(counters.increment('k')).rejects.toMatchObject({
    name: 'Unavailable',
    details: { cause: 'UNKNOWN_CALL' },
    message: expect.stringContaining('upgrade'),
    mayHaveApplied: false,
  });
  expect(refusalsLeft).toBe(1);
  expect(await counters.increment('k')).toBe(1);
});

test('a transaction that begins after its signal is rolled back', async () => {
  const storage = await open(cluster.options);
  const stop = new AbortController();
  const calls = [];
  vi.stubGlobal('fetch', async (url, request) => {
    const answer = await realFetch(url, request);
    calls.push(`${url.split('/').at(-1)} ${answer.status}`);
    stop.abort('stop');
    return answer;
  });
  await expect(storage.transactions.begin({ signal: stop.signal })).rejects.toBe('stop');
  await storage.close();
  expect(calls).toEqual(['BeginTransaction 200', 'Rollback 200']);
});

test(
  'an attempt that gets no answer is sent again, although later calls get theirs',
  { tags: 'second-tier' },
  async () => {
    const silent = await values('silent');
    let attempts = 0;
    vi.stubGlobal('fetch', async (url, request) => {
      if (url.endsWith('/Set') && ++attempts === 1) {
        await new Promise((resolve) => request.signal.addEventListener('abort', resolve));
      }
      return realFetch(url, request);
    });
    await Promise.all([silent.set('k', 1), until('the value', () => silent.tryGet('k'))]);
    expect((await silent.getEntry('k')).info.version).toBe(1);
  },
);

/**
 * Makes writes, and holds back their answers until all have arrived. `deliver` gets a function for each that passes it on.
 * Only `deliver` lets time pass for the client. Returns the number of requests that the client has given up.
 */
async function givenUp(count, deliver) {
  const burst = await values('burst');
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  onTestFinished(() => vi.useRealTimers());
  const held = new Map();
  let aborted = 0;
  vi.stubGlobal('fetch', async (url, request) => {
    const answer = await realFetch(url, request);
    if (url.endsWith('/Set') && held.size < count) {
      await new Promise((pass) => held.set(fromBinary(StorageSetRequestSchema, request.body).set.key, pass));
    }
    if (request.signal.aborted) aborted += 1;
    return answer;
  });
  const writes = Array.from({ length: count }, (_, n) => burst.set(`k${n}`, n));
  await until('all answers', () => held.size === count);
  await deliver(writes.map((write, n) => () => Promise.all([held.get(`k${n}`)(), write])));
  return aborted;
}

test('a process that was too busy to read the answers sends nothing again', { tags: 'second-tier' }, async () => {
  const afterBlocking = async (answers) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000);
    // An interval that is overdue fires once.
    await vi.advanceTimersToNextTimerAsync();
    await Promise.all(answers.map((pass) => pass()));
  };
  expect(await givenUp(20, afterBlocking)).toBe(0);
});

test.each([
  { pauseMs: 1_000, expected: 0 },
  { pauseMs: 3_000, expected: 20 },
])('with an answer every $pauseMs ms, $expected of 20 queued writes are sent again', async ({ pauseMs, expected }) => {
  const oneByOne = async (answers) => {
    for (const pass of answers) {
      vi.advanceTimersByTime(pauseMs);
      await pass();
    }
  };
  expect(await givenUp(20, oneByOne)).toBe(expected);
});
