// The pages Cluster and Backups, in front of nodes that work, die, freeze and fail to make backups.
// @module-tag second-tier

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { alarms } from '../src/pages/cluster/alarms.ts';
import { callStats, histogramBetween, parse, integerMetric } from '../src/shell/metrics.ts';
import { HOSTILE, expectSound, launch, open, picture, start, until } from './support/browser.js';
import { proxyTo } from './support/http.js';

let browser;
beforeAll(async () => (browser = await launch()));
afterAll(() => browser?.close());

async function visit(url) {
  const page = await open(browser, url);
  onTestFinished(() => page.context().close());
  return page;
}

const region = (page, name) => page.getByRole('region', { name, exact: true });
const says = (page, name, text) => region(page, name).getByText(text).first().waitFor();
const fact = (parent, name) => parent.locator(`dt:text-is("${name}") + dd`);
const shows = (parent, name, text) => fact(parent, name).filter({ hasText: text }).waitFor();

/** Writes and reads at a node until it stops. */
function keepBusy(address) {
  const call = async (method, message) => {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(message) };
    await (await fetch(`http://${address}/meshstore.v1.Mesh/${method}`, request)).text();
  };
  void (async () => {
    for (let turn = 0; ; turn += 1) {
      const key = `busy/${turn % 500}`;
      await call('PutState', { key, value: 'AA==' });
      for (let read = 0; read < 3; read += 1) await call('GetState', { key });
    }
  })().catch(() => undefined);
}

/** How many pixels of a chart are not transparent. */
function inkOf(chart) {
  return chart.locator('canvas').evaluate((canvas) => {
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    return data.filter((value, index) => index % 4 === 3 && value > 0).length;
  });
}

describe('Cluster', () => {
  test('a node without calls shows its figures, and no error', async () => {
    const cluster = await start();
    const page = await visit(cluster.consoles[0]);
    await page.getByText('1 of 1 node responds').waitFor();
    await page.getByText('Healthy').waitFor();
    await shows(region(page, 'Node 1'), 'Memory', /\d [MG]iB/);
    await shows(region(page, 'Node 1'), 'Disk free', /\d [MGT]iB/);
    // What the page asks is not counted as calls of clients.
    for (const name of ['Writes', 'Reads']) await says(page, name, /^0 per second$/);

    const { revision } = JSON.parse(await cluster.command('state', 'put', 'greeting', 'hello', '--json'));
    await until('the revision', async () => Number(await fact(page, 'Revision').textContent()) >= revision);
    await expectSound(page);
  });

  test('three nodes show their roles, and the calls that come to any of them', async () => {
    const cluster = await start({ size: 3 });
    keepBusy(cluster.addresses[1]);
    const page = await visit(cluster.consoles[0]);
    await page.getByText('3 of 3 nodes respond').waitFor();
    await until('the roles', async () => {
      const headings = await page.getByRole('heading', { name: /^Node/ }).allTextContents();
      const leader = await cluster.leader();
      return headings.join() === [1, 2, 3].map((id) => `Node ${id} ${id === leader ? 'Leader' : 'Follower'}`).join();
    });
    for (const id of [1, 2, 3]) await shows(region(page, `Node ${id}`), 'Lag', /^\d+ entr/);
    for (const name of ['Writes', 'Reads']) {
      await says(page, name, /^[1-9][\d,.]* per second$/);
      await says(page, name, /^[\d.]+ [mµ]?s$/);
    }
    const chart = page.getByRole('img', { name: 'Writes per second' });
    await until('a line', async () => (await inkOf(chart)) > 6_000);
    // A picture needs longer lines than the test does.
    if (process.env.CONSOLE_PICTURES) await page.waitForTimeout(20_000);
    await picture(page, 'cluster-healthy');

    const { width } = await chart.boundingBox();
    await chart.hover({ position: { x: width - 20, y: 40 } });
    await page.getByRole('heading', { name: /^Writes at \d\d:\d\d:\d\d$/ }).waitFor();
    await expectSound(page, { failedCalls: true });
  });

  // A page may call only the consoles that its node named when the page was loaded.
  test('a node names all consoles from its start, also while it waits for the first leader', async () => {
    const named = new Set();
    let isStarted = false;
    let asking;
    const keepAsking = (url) =>
      until(`the console at ${url}`, async () => {
        const response = await fetch(`${url}/console/node`).catch(() => undefined);
        if (response?.ok) named.add((await response.json()).consoles.map(({ nodeId }) => nodeId).join());
        return isStarted && response?.ok;
      });
    await start({ size: 3, prepare: ({ consoles }) => void (asking = Promise.all(consoles.map(keepAsking))) });
    isStarted = true;
    await asking;
    expect([...named]).toEqual(['1,2,3']);
  });

  test('nodes that freeze or die turn red, also the one of the page, and also without a quorum', async () => {
    const cluster = await start({ size: 3 });
    const leader = await cluster.leader();
    const [second, last] = [1, 2, 3].filter((id) => id !== leader);
    keepBusy(cluster.addresses[last - 1]);
    const page = await visit(cluster.consoles[leader - 1]);
    for (const id of [1, 2, 3]) await says(page, `Node ${id}`, /^✓ Ready/);

    await cluster.pause(leader);
    await says(page, `Node ${leader}`, 'Does not respond');
    await says(page, 'Alarms', `meshstore serve --config cluster.toml --node ${leader}`);
    await page.getByText(new RegExp(`through node [${second}${last}]`)).waitFor();
    await page.getByRole('heading', { name: new RegExp(`Node [${second}${last}] Leader`) }).waitFor();
    await expectSound(page, { failedCalls: true });
    await picture(page, 'cluster-node-down');

    await cluster.kill(second);
    await says(page, 'Alarms', 'No quorum');
    await says(page, `Node ${last}`, 'Not ready');
    await page.getByText(`through node ${last}`).waitFor();
    await expectSound(page, { failedCalls: true });
    await picture(page, 'cluster-no-quorum');

    await cluster.kill(leader, last);
    await page.getByText('No node responds').waitFor();
    await cluster.restart(1, 2, 3);
    await page.getByText('Healthy').waitFor();
  });

  test('removing the node of the page leads to another, and does not show the cluster as dead', async () => {
    const cluster = await start({ size: 3 });
    const removed = ((await cluster.leader()) % 3) + 1;
    const page = await visit(`${cluster.consoles[removed - 1]}/#/cluster`);
    await page.getByText('3 of 3 nodes respond').waitFor();
    await cluster.command('member', 'remove', String(removed));
    await page.getByText('is up, but does not accept this page').waitFor();
    expect(await page.getByText(/No node responds|Does not respond/).count()).toBe(0);
    await picture(page, 'cluster-removed');
    await page.getByRole('link', { name: /^Go on at node/ }).click();
    await page.getByText('2 of 2 nodes respond').waitFor();
    await page.getByText('Healthy').waitFor();
  });

  test('behind a load balancer no node gets the figures of another', async () => {
    const cluster = await start({ size: 3 });
    const { origin } = await proxyTo(cluster.consoles, '/mesh');
    const page = await visit(`${origin}/mesh/`);
    await page.getByText('A load balancer hides which node responds').waitFor();
    await page.getByText('3 of 3 nodes respond').waitFor();
    const leader = await cluster.leader();
    const expected = [1, 2, 3].map((id) => `Node ${id} ${id === leader ? 'Leader' : 'Follower'}`);
    const headings = () => page.getByRole('heading', { name: /^Node/ }).allTextContents();
    await expect.poll(headings, { timeout: 60_000 }).toEqual(expected);
    for (let response = 0; response < 6; response += 1) {
      await page.waitForResponse('**/meshstore.v1.Cluster/Status');
      expect(await headings()).toEqual(expected);
    }
    await picture(page, 'cluster-balanced');
  });

  test('a node that the browser cannot call, or cannot reach at all, is not taken for dead', async () => {
    const cluster = await start({ size: 3 });
    const page = await visit(`${cluster.consoles[0]}/#/backups`);
    await page.route(`${cluster.consoles[1]}/console/node`, (route) => route.abort());
    await page.route(`${cluster.consoles[2]}/**`, (route) => route.abort());
    await page.getByRole('link', { name: 'Cluster' }).click();
    await shows(region(page, 'Node 2'), 'Applied', /\d/);
    await says(page, 'Node 3', 'Responds to the leader');
    await shows(region(page, 'Node 3'), 'Disk free', /\d/);
    await page.getByText('Healthy').waitFor();
    await expectSound(page, { failedCalls: true });

    await cluster.kill(3);
    await says(page, 'Node 3', 'Does not respond');
  });

  test('problems of disks and data are reported with their commands, the worst first', () => {
    const disk = { freeBytes: 100n << 20n, neededBytes: 192n << 20n, short: true };
    const member = (id, more) => ({ id, health: 'ready', isVoter: true, version: '0.2.0', ...more });
    const members = [
      member('1', { disk, status: { writesRefused: 'no room', divergence: 'node 3 differs', verifyingPercent: 41 } }),
      member('2', { disk: { ...disk, full: true }, version: '0.1.0' }),
      member('3', { metrics: parse('meshstore_state_diverged 1\nmeshstore_writes_refused 0\n') }),
    ];
    expect(alarms({ members }).map(({ tone, title, command }) => [tone, title, command])).toEqual([
      ['bad', 'Writes that grow the data are refused', 'meshstore data analyze'],
      ['bad', 'The data of the nodes differs', 'meshstore status --hash'],
      ['bad', 'The disk of node 2 is full', 'meshstore data analyze'],
      ['warning', 'Node 1 is short of disk space', 'meshstore data analyze'],
      ['plain', 'Node 1 verifies its storage', undefined],
      ['plain', 'The nodes run different versions', 'meshstore member list'],
    ]);
  });

  test('a leader that is not ready is told to hand over only if it has its quorum', () => {
    const commandAt = (ageSeconds) => {
      const metrics = parse(`meshstore_leader_id 1\nmeshstore_data_age_seconds ${ageSeconds}\n`);
      const leader = { id: '1', health: 'unready', isVoter: true, role: 'leader', metrics };
      return alarms({ members: [leader, { id: '2', health: 'ready', isVoter: true }] })[0].command;
    };
    expect([commandAt(0.05), commandAt(8)]).toEqual(['meshstore member transfer', 'meshstore status --watch']);
  });

  test('rates and latencies follow from two readings of the metrics', () => {
    const reading = (...counts) => {
      const bucket = (le, index) => `meshstore_access_seconds_bucket{access="read",le="${le}"} ${counts[index]}`;
      return parse(['0.001', '0.002', '+Inf'].map(bucket).join('\n'));
    };
    const flow = histogramBetween(reading(10, 10, 10), reading(110, 210, 210), 2, 'read');
    expect(callStats([flow, flow])).toEqual({ perSecond: 200, medianMs: 1, p99Ms: expect.closeTo(1.98) });
    expect(histogramBetween(reading(10, 10, 10), reading(1, 1, 1), 1, 'read')).toBeUndefined();
    expect(integerMetric(parse('meshstore_revision 18446744073709551615'), 'revision')).toBe(2n ** 64n - 1n);
  });
});

describe('Backups', () => {
  const schedule = (location, more = '') => `[backup]\nplace = ${JSON.stringify(location)}\n${more}`;

  test('without a schedule the page says how to get one', async () => {
    const page = await visit(`${(await start()).consoles[0]}/#/backups`);
    await says(page, 'Schedule', 'No scheduled backups yet');
    await expectSound(page);
    await picture(page, 'backups-none');
  });

  test.each(['backups', HOSTILE])('the last backup in %s and its trial are shown', async (location) => {
    const cluster = await start({ more: schedule(location, 'trial_every = 1') });
    const page = await visit(`${cluster.consoles[0]}/#/backups`);
    await says(page, 'Trial restore', /^✓ Restored/);
    await says(page, 'Schedule', 'Every day');
    const { last } = JSON.parse(await cluster.command('backup', 'status', '--json'));
    expect(await fact(region(page, 'Last backup'), 'File').textContent()).toBe(last.backup);
    await expectSound(page);
    if (location === HOSTILE) return says(page, 'Commands', `meshstore backup list '<img src=x`);
    await picture(page, 'backups');
    const offered = await page.getByText('meshstore backup verify').textContent();
    return cluster.command(...offered.split(' ').slice(1));
  });

  test('backups that fail raise an alarm on both pages', async () => {
    const prepare = ({ directory }) => writeFileSync(join(directory, 'file'), '');
    const cluster = await start({ more: schedule('file/backups', 'every_s = 1'), prepare });
    const page = await visit(`${cluster.consoles[0]}/#/backups`);
    await page.getByText(/\d attempts? failed/).waitFor();
    await page.getByRole('alert').getByText('no backup was made').waitFor();
    await expectSound(page);
    await picture(page, 'backups-failing');
    await page.getByRole('link', { name: 'Cluster' }).click();
    await says(page, 'Alarms', 'meshstore backup status');
  });

  test('a follower shows the backup that the leader is making', async () => {
    // The object store refuses at first, and then never responds, which keeps the next attempt running.
    const store = createServer((_, response) => response.writeHead(403).end()).listen(0, '127.0.0.1');
    await once(store, 'listening');
    // Without keys the nodes would ask the machine's metadata service for some.
    const settings = { AWS_ACCESS_KEY_ID: 'test', AWS_SECRET_ACCESS_KEY: 'test', NO_PROXY: '127.0.0.1' };
    for (const [name, value] of Object.entries(settings)) vi.stubEnv(name, value);
    onTestFinished(() => {
      vi.unstubAllEnvs();
      store.close().closeAllConnections();
    });
    const location = `s3://backups/mesh?endpoint=http://127.0.0.1:${store.address().port}`;
    const cluster = await start({ size: 3, more: schedule(location, 'every_s = 1') });
    const page = await visit(`${cluster.consoles[(await cluster.leader()) % 3]}/#/backups`);
    await page.getByText(/\d attempts? failed/).waitFor();
    store.removeAllListeners('request');
    await page.getByRole('progressbar').waitFor();
    await expectSound(page, { failedCalls: true });
    await picture(page, 'backups-running');
  });
});
