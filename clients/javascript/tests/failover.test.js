// A cluster of three that loses nodes under its clients.
// @module-tag second-tier

import { Cluster } from 'meshstore/testing';
import { expect, onTestFinished, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { until } from './support/cluster.js';

const WRITERS = 50;
const KILLS = 3;

async function threeNodes() {
  const cluster = await Cluster.start();
  onTestFinished(() => cluster.stop());
  return cluster;
}

/** The addresses, beginning with that of the leader. A client over Connect stays with the first node that answers. */
async function leaderFirst(cluster) {
  const at = (await cluster.leader()) - 1;
  const { addresses } = cluster.options;
  return [...addresses.slice(at), ...addresses.slice(0, at)];
}

test.each([
  { client: 'native', writes: 10_000 },
  { client: 'connect', writes: 2_000 },
])('$client: of $writes writes under dying leaders none is lost, and none doubled', async ({ client, writes }) => {
  const cluster = await threeNodes();
  const storage = await CLIENTS[client]({
    backend: 'cluster',
    addresses: await leaderFirst(cluster),
    deadlineMs: 60_000,
  });
  const values = storage.namespace('writes');
  const watch = values.watch();
  await watch.started;
  const seen = take(watch, writes);

  // Writes are released in parts, so that each kill meets writes in progress however fast the machine is.
  const part = writes / (KILLS + 1);
  let next = 0;
  let released = 2 * part;
  const write = async () => {
    for (let n = next++; n < writes; n = next++) {
      await until('the next kill', () => n < released);
      await values.set(`k${n}`, n);
    }
  };
  const killLeaders = async () => {
    for (let kill = 1; kill <= KILLS; kill += 1) {
      const leader = await cluster.leader();
      released = (kill + 1) * part;
      await until('writes', () => next > kill * part + WRITERS);
      await cluster.kill(leader);
      await cluster.restart(leader);
    }
  };
  await Promise.all([killLeaders(), ...Array.from({ length: WRITERS }, write)]);

  const stored = await values.query({ and: [] });
  expect(stored.filter(({ key, value, info }) => key === `k${value}` && info.version === 1)).toHaveLength(writes);
  const changes = await seen;
  expect(new Set(changes.map(({ key }) => key)).size).toBe(writes);
  expect(changes.every(({ revision }, n) => n === 0 || revision > changes[n - 1].revision)).toBe(true);
  await storage.close();
});

test('connect: calls and watches leave a node that falls silent', async () => {
  const cluster = await threeNodes();
  const storage = await CLIENTS.connect({
    backend: 'cluster',
    addresses: await leaderFirst(cluster),
    deadlineMs: 60_000,
  });
  const values = storage.namespace();
  const watch = values.watch();
  await watch.started;
  await values.set('k', 1);
  await cluster.pause(await cluster.leader());
  expect((await values.set('k', 2)).version).toBe(2);
  expect(await take(watch, 2)).toMatchObject([{ value: 1 }, { value: 2 }]);
  await storage.close();
});
