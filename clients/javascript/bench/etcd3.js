// Measures puts and gets per second of this process, on three nodes each of meshstore and etcd, in alternating rounds.
//
//   MESHSTORE_BINARY=target/release/meshstore [ETCD_BINARY=etcd] node clients/javascript/bench/etcd3.js [SECONDS_PER_ROUND]
//
// Both clusters sync their logs, and answer reads linearizably. Both clients turn the same object into JSON and back. etcd3 is
// given the leader, which saves it a hop; meshstore finds its own.

import { spawn } from 'node:child_process';
import { join } from 'node:path';

import { Etcd3 } from 'etcd3';
import { open } from 'meshstore';

import { Cluster, freeAddress, kill, run, scratch, until } from '../tests/support/cluster.js';

const ETCD = process.env.ETCD_BINARY ?? 'etcd';
const ROUNDS = 5;
const ROUND_MS = Number(process.argv[2] ?? 0.9) * 1_000;
const KEYS = 1_000;
/** 256 bytes as JSON. */
const VALUE = { text: 'x'.repeat(245) };
const CASES = [1, 64].flatMap((callers) => ['put', 'get'].map((operation) => ({ operation, callers })));

async function startMeshstore(atEnd) {
  const cluster = await Cluster.start({ size: 3 });
  atEnd.push(() => cluster.stop());
  const storage = await open({ backend: 'cluster', addresses: cluster.addresses });
  atEnd.push(() => storage.close());
  const values = storage.namespace('bench');
  return { put: (key) => values.set(key, VALUE), get: (key) => values.get(key) };
}

async function startEtcd(atEnd) {
  const [home, nodes] = [scratch(), []];
  atEnd.push(home.remove);
  for (const name of ['a', 'b', 'c']) {
    nodes.push({ name, client: `http://${await freeAddress()}`, peer: `http://${await freeAddress()}` });
  }
  for (const { name, client, peer } of nodes) {
    const flags = {
      name,
      'data-dir': join(home.path, name),
      'listen-client-urls': client,
      'advertise-client-urls': client,
      'listen-peer-urls': peer,
      'initial-advertise-peer-urls': peer,
      'initial-cluster': nodes.map((node) => `${node.name}=${node.peer}`).join(','),
    };
    const child = spawn(
      ETCD,
      Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`),
      { stdio: 'ignore' },
    );
    atEnd.push(() => kill(child));
  }
  const leader = await until('a leader of etcd', async () => (await Promise.all(nodes.map(ifLeader))).find(Boolean));
  const client = new Etcd3({ hosts: leader });
  atEnd.push(() => client.close());
  return { put: (key) => client.put(key).value(JSON.stringify(VALUE)).exec(), get: (key) => client.get(key).json() };
}

async function ifLeader({ client }) {
  const asking = fetch(`${client}/v3/maintenance/status`, { method: 'POST', body: '{}' });
  const status = await asking.then((answer) => answer.json()).catch(() => ({}));
  return status.leader && status.leader === status.header.member_id ? client : undefined;
}

async function perSecond(call, callers) {
  const begun = performance.now();
  let calls = 0;
  const caller = async () => {
    while (performance.now() - begun < ROUND_MS) await call(`key-${calls++ % KEYS}`);
  };
  await Promise.all(Array.from({ length: callers }, caller));
  return (calls * 1_000) / (performance.now() - begun);
}

/** Returns the median rate of each client. The one that goes first changes with each round. */
async function compare(clients, { operation, callers }) {
  const rates = clients.map(() => []);
  for (let round = 0; round < ROUNDS; round += 1) {
    for (const n of round % 2 ? [1, 0] : [0, 1]) rates[n].push(await perSecond(clients[n][operation], callers));
  }
  return rates.map((all) => all.toSorted((a, b) => a - b)[(ROUNDS - 1) / 2]);
}

/** Writes every key and reads it back, which also warms the client up. */
async function fill({ put, get }) {
  for (let from = 0; from < KEYS; from += 50) {
    const keys = Array.from({ length: 50 }, (_, n) => `key-${from + n}`);
    const read = await Promise.all(keys.map((key) => put(key).then(() => get(key))));
    if (!read.every(({ text }) => text === VALUE.text)) throw new Error('a value was read back differently');
  }
}

if (!(ROUND_MS > 0)) throw new Error('the argument must be the seconds of a round, like 0.9');
const version = await run(ETCD, ['--version']).catch(() => {
  throw new Error(`${ETCD} cannot be run; put etcd on the PATH, or set ETCD_BINARY`);
});
const atEnd = [];
try {
  const clients = [await startMeshstore(atEnd), await startEtcd(atEnd)];
  for (const client of clients) await fill(client);
  console.log(
    `Node.js ${process.version}, etcd ${/[\d.]{3,}/.exec(version.stdout)}; medians of ${ROUNDS} rounds of ${ROUND_MS} ms\n`,
  );
  console.log('| requests per second, 256 bytes | meshstore | etcd3 | ratio |\n|---|---:|---:|---:|');
  for (const { operation, callers } of CASES) {
    const [ours, theirs] = await compare(clients, { operation, callers });
    const figures = [ours, theirs].map((rate) => Math.round(rate).toLocaleString('en'));
    console.log(`| ${operation}, ${callers} at a time | ${figures.join(' | ')} | ${(ours / theirs).toFixed(1)} |`);
  }
} finally {
  for (const end of atEnd.toReversed()) await end();
}
