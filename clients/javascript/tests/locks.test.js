import { once } from 'node:events';

import { LockLost, Unavailable } from 'meshstore';
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { CLIENTS } from './support/backends.js';
import { Cluster, until } from './support/cluster.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());
const LONG = { ttlMs: 600_000 };

/** Makes a call behind the client's back. */
async function http(path, request) {
  const content = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  return (await fetch(`http://${cluster.addresses[0]}/meshstore.v1.${path}`, content)).json();
}

/** Lets the test decide when the timers of leases fire. */
function controlTime() {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] });
  onTestFinished(() => vi.useRealTimers());
}

describe.each(Object.keys(CLIENTS))('%s', (name) => {
  const connect = async () => {
    const storage = await CLIENTS[name]({ ...cluster.options, service: name });
    onTestFinished(() => storage.close());
    return storage;
  };
  const waiters = (count) =>
    until(`${count} waiters`, async () => Number((await http('Lock/Show', { name })).waiting ?? 0) === count);

  test('holders take turns, with growing tokens', async () => {
    const stores = [await connect(), await connect()];
    const tokens = [];
    const add = async ({ storage, token }) => {
      tokens.push(Number(token));
      const values = storage.namespace(name);
      await values.set('n', ((await values.tryGet('n')) ?? 0) + 1);
    };
    await Promise.all(Array.from({ length: 12 }, (_, n) => stores[n % 2].lock(name, LONG).run(add)));
    expect(await stores[0].namespace(name).get('n')).toBe(12);
    expect(tokens).toEqual([...new Set(tokens)].toSorted((a, b) => a - b));
    const lock = stores[0].lock(name, LONG);
    await expect(lock.run(() => Promise.reject(new Error('failed')))).rejects.toThrow('failed');
    expect(await lock.holder()).toBeUndefined();
  });

  test('a waiter that gives up leaves the queue', async () => {
    const held = await (await connect()).lock(name, { ...LONG, value: 'A' }).acquire();
    const other = await connect();
    const lock = other.lock(name, LONG);
    expect(await lock.holder()).toMatchObject({ token: held.token, lease: held.id, value: new Uint8Array([65]) });
    expect(await lock.tryAcquire()).toBeUndefined();

    const stop = new AbortController();
    const aborted = lock.acquire({ signal: stop.signal }).catch((error) => error);
    await waiters(1);
    await expect(lock.acquire({ waitMs: 50 })).rejects.toMatchObject({
      name: 'DeadlineExceeded',
      details: { cause: 'LOCK_HELD' },
      mayHaveApplied: false,
    });
    stop.abort('enough');
    expect(await aborted).toBe('enough');
    await waiters(0);

    const closed = lock.acquire().catch((error) => error);
    await waiters(1);
    await other.close();
    expect(await closed).toBeInstanceOf(Unavailable);
    await waiters(0);
  });

  test('a former holder can read, but write nothing', async () => {
    const { id, storage } = await (await connect()).lock(name, LONG).acquire();
    await storage.collection('fenced').declare();
    const { transactionId } = await storage.transactions.begin();
    await storage.namespace('fenced', { transactionId }).set('k', 1);
    await http('Lease/Revoke', { id: String(id) });
    const writes = [
      () => storage.transactions.commit(transactionId),
      () => storage.namespace('fenced').set('k', 1),
      () => storage.collection('fenced').bulkWrite([{ insertOne: { document: {} } }]),
      () => storage.mailbox('a').send('b', 'text'),
    ];
    for (const write of writes) await expect(write()).rejects.toThrow(LockLost);
    expect([await storage.namespace('fenced').tryGet('k'), await storage.collection('fenced').count({})]).toEqual([
      undefined,
      0,
    ]);
  });

  test('close releases leases, with their values and claims', async () => {
    const [storage, other] = [await connect(), await connect()];
    const lease = await storage.lease(LONG.ttlMs);
    await storage.namespace(name).set('leased', 1, { lease });
    await storage.mailbox('a').send(name, 'job');
    await storage.mailbox(name, { lease, claimMs: 3_600_000 }).next();
    await storage.close();
    await lease.release();
    expect([lease.lost, await other.namespace(name).has('leased')]).toEqual([true, false]);
    expect((await other.mailbox(name).next()).deliveryCount).toBe(2);
  });
});

describe('a lease', async () => {
  const storage = await CLIENTS.native(cluster.options);
  afterAll(() => storage.close());

  test('is renewed beyond its time, until it is revoked', async () => {
    controlTime();
    const lease = await storage.lease(LONG.ttlMs);
    for (let renewals = 0; renewals < 5; renewals += 1) {
      vi.advanceTimersByTime(LONG.ttlMs / 3);
      await until('the timers of renewal and expiry', () => vi.getTimerCount() === 2);
    }
    expect(lease.lost).toBe(false);
    expect((await http('Lease/Show', { id: String(lease.id) })).lease.version.version).toBe('6');
    await http('Lease/Revoke', { id: String(lease.id) });
    vi.advanceTimersByTime(LONG.ttlMs / 3);
    await once(lease.signal, 'abort');
    expect(lease.signal.reason).toBeInstanceOf(LockLost);
  });

  test('is lost if no renewal is answered in time, or the machine has slept', async () => {
    controlTime();
    const unanswered = await storage.lease(LONG.ttlMs);
    vi.advanceTimersByTime(LONG.ttlMs);
    expect(unanswered.signal.aborted).toBe(true);
    const slept = await storage.lease(LONG.ttlMs);
    vi.setSystemTime(Date.now() + LONG.ttlMs);
    expect(slept.lost).toBe(true);
  });
});
