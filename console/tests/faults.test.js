// The buttons for faults, which only a cluster of `meshstore dev` has.
// @module-tag second-tier

import { spawn } from 'node:child_process';
import { once } from 'node:events';

import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { Cluster } from '../../clients/javascript/src/testing.ts';
import { binary } from '../../clients/javascript/tests/support/cluster.js';
import { expectSound, launch, open, picture, start, until } from './support/browser.js';

let browser;
beforeAll(async () => (browser = await launch()));
afterAll(() => browser?.close());

const click = (parent, name) => parent.getByRole('button', { name, exact: true }).click();

async function visit(url) {
  const page = await open(browser, url);
  onTestFinished(() => page.context().close());
  return page;
}

async function consoleOf(options) {
  const cluster = await Cluster.start(options);
  onTestFinished(() => cluster.stop());
  return { cluster, url: JSON.parse(await cluster.run('status', '--json')).console };
}

/** The console of a node that runs without `meshstore dev`. */
async function productionConsole() {
  const cluster = await start();
  await cluster.kill(1);
  const node = spawn(binary, ['serve', '--config=cluster.toml', '--node=1', '--data=node-1'], {
    cwd: cluster.directory,
    stdio: 'ignore',
  });
  const exited = once(node, 'exit');
  onTestFinished(async () => {
    node.kill('SIGKILL');
    await exited;
  });
  const [url] = cluster.consoles;
  await until('the node', async () => (await fetch(`${url}/readyz`).catch(() => undefined))?.ok);
  return url;
}

test('a partition causes an election, and Heal also works when every node is down', async () => {
  const { cluster, url } = await consoleOf({ nodes: 3 });
  const page = await visit(url);
  const node = (id) => page.getByRole('group', { name: `Faults of node ${id}` });
  const old = await cluster.leader();
  await click(node(old), 'Partition');
  await node(old).getByText('cut off from nodes').waitFor();
  await page
    .getByRole('log')
    .getByText(new RegExp(`node [^${old}] leads`))
    .first()
    .waitFor();
  await page.getByText('Former leader').waitFor();
  await page.getByText(new RegExp(`through node [^${old}]`)).waitFor();
  await page.getByText('No quorum: data').waitFor({ state: 'detached' });
  await expectSound(page, { failedCalls: true });
  await picture(page, 'faults');

  await page.getByRole('link', { name: 'Backups' }).click();
  await page.getByRole('link', { name: 'Cluster' }).click();
  const faults = {
    Delay: 'delay 100ms',
    Skew: /clock .*10m/,
    'Slow disk': 'slow disk 100ms',
    'Fill disk': 'full disk',
    Lag: 'lag 1s',
    'Drop answers': 'drops 50%',
    Pause: 'paused',
  };
  for (const [button, badge] of Object.entries(faults)) {
    await click(node(2), button);
    await node(2).getByText(badge).waitFor();
  }
  for (const id of [1, 2, 3]) {
    await click(node(id), 'Kill');
    await node(id).getByText('down').waitFor();
  }
  await page.getByText('No node responds').first().waitFor();
  await click(page, 'Partition the leader');
  await page.getByText('there is no leader: no majority').waitFor();
  await click(page, 'Heal');
  await page.getByText('3 of 3 nodes respond').waitFor();

  await click(page, 'Add a node');
  await page.getByRole('log').getByText('added node 4').waitFor();
  await click(node(4), 'Remove');
  await node(4).waitFor({ state: 'detached' });
  await click(page, 'Chaos');
  await page.getByText('by the schedule of seed').waitFor();
});

test('there are no buttons without the key, and none in production', async () => {
  const { url } = await consoleOf({ nodes: 1 });
  const page = await visit(new URL(url).origin);
  await page.getByText('This cluster can have faults').waitFor();
  await page.goto(url.replace(/key=.*/, 'key=wrong'));
  await page.getByText("the key is not this cluster's").waitFor();

  await page.goto(`${await productionConsole()}/${new URL(url).hash}`);
  await page.getByText('1 of 1 node responds').waitFor();
  expect(await page.getByText(/\bfaults\b/i).count()).toBe(0);
});
