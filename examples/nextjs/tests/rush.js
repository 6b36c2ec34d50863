// A load test of two servers of the built application, on a new cluster: `meshstore dev --chaos -- npm test`.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

const BUYERS = 6;
/** Long enough for several faults. */
const RUSH_MS = Number(process.env.RUSH_SECONDS ?? 30) * 1_000;
const PATIENCE = { timeout: 900_000 };

assert.ok(process.env.MESHSTORE_DEV_CLUSTER, 'run this with: meshstore dev --chaos -- npm test');
const servers = [startServer(), startServer()];
after(() => servers.forEach(({ child }) => child.kill('SIGKILL')));
let requests = 0;

function startServer() {
  const command = ['node_modules/next/dist/bin/next', 'start', '--hostname=127.0.0.1', '--port=0'];
  const child = spawn(process.execPath, command, { stdio: ['ignore', 'pipe', 'inherit'] });
  const url = new Promise((resolve, reject) => {
    child.stdout.on('data', (text) => {
      const printed = /http:\/\/127\.0\.0\.1:\d+/.exec(text);
      if (printed) resolve(printed[0]);
    });
    child.on('exit', () => reject(new Error('the server has stopped; has `npm run build` run?')));
  });
  return { child, url };
}

/** Asks the servers in turn, until one has reached the cluster. */
async function request(path, body) {
  for (let attempt = 0; attempt < 100; attempt += 1) {
    const url = await servers[requests++ % servers.length].url;
    const response = await fetch(url + path, {
      headers: { connection: 'close' },
      ...(body && { method: 'POST', body }),
    });
    const text = await response.text();
    if (response.status < 500) return { status: response.status, text };
    await sleep(500);
  }
  throw new Error(`${path} fails every time`);
}

async function book(order) {
  return (await request('/api/bookings', JSON.stringify(order))).status;
}

/** The seats that are sold, by show. */
async function audit() {
  const { shows } = JSON.parse((await request('/api/bookings')).text);
  for (const { title, capacity, seatsLeft, sold } of shows) {
    assert.ok(seatsLeft >= 0, `${title} is overbooked`);
    assert.equal(sold + seatsLeft, capacity, `the seats of ${title} do not add up`);
  }
  return Object.fromEntries(shows.map(({ _id, sold }) => [_id, sold]));
}

test('exactly the confirmed seats are sold, and never more than there are', PATIENCE, async (context) => {
  const confirmed = { quartet: 0, revue: 0, stadium: 0 };
  let isHealed = false;
  const isOver = () => isHealed && confirmed.quartet >= 40;

  // The faults stop eventually, so that even a slow machine sells out.
  const heal = async () => {
    await Promise.all(servers.map(({ url }) => url));
    await sleep(RUSH_MS);
    await promisify(execFile)(process.env.MESHSTORE_BINARY ?? 'meshstore', ['dev', 'heal']);
    isHealed = true;
  };

  const buy = async (name) => {
    for (let n = 0; !isOver(); n += 1) {
      const order = { _id: `${name}-${n}`, show: n % 2 ? 'stadium' : 'quartet', name, seats: 1 + (n % 3) };
      // A double click, which reaches both servers.
      const [first, second] = await Promise.all([book(order), book(order)]);
      assert.equal(first, second);
      if (first === 201) confirmed[order.show] += order.seats;
      else assert.equal(first, 409);
      await audit();
    }
  };
  await Promise.all([heal(), ...Array.from({ length: BUYERS }, (_, n) => buy(`buyer-${n}`))]);

  assert.deepEqual(await audit(), confirmed);
  context.diagnostic(`${requests} requests sold ${JSON.stringify(confirmed)}`);
});

test('a bad order is refused, and takes no seat', PATIENCE, async () => {
  const before = await audit();
  const order = { _id: 'bad', show: 'revue', name: 'Ada', seats: 1 };
  const mistakes = [
    { seats: -1 },
    { seats: 5 },
    { seats: '1' },
    { name: '' },
    { _id: undefined },
    { show: 'none' },
    { show: { $ne: '' } },
  ];
  for (const mistake of mistakes) assert.equal(await book({ ...order, ...mistake }), 400, JSON.stringify(mistake));
  assert.equal((await request('/api/bookings', '{')).status, 400);
  assert.deepEqual(await audit(), before);
});

test('the page shows what is sold out, and the latest booking', PATIENCE, async () => {
  assert.equal(await book({ _id: 'last', show: 'revue', name: 'Grace <3', seats: 2 }), 201);
  const { text } = await request('/');
  assert.match(text, /<button>Sold out<\/button>/);
  assert.match(text, /<time dateTime="\d{4}-.*?Grace &lt;3/);
});
