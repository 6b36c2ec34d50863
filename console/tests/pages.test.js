// Each page with a little data, on one cluster and in one tab. The second tier has a longer suite for each; those of Mailboxes and
// of the frame are short enough for the first.

import { join } from 'node:path';

import { afterAll, expect, test } from 'vitest';

import { HOSTILE, expectSound } from './support/browser.js';
import { browser, call, cluster, confirm, edit, fill, find, meshstore, page, row, see } from './support/data.js';

const CONTRACT = join(import.meta.dirname, '../../examples/data/contracts/basic-four-dpo.odcs.yaml');

afterAll(() => Promise.all([browser.close(), cluster.stop()]));

const visit = (route) => page.goto(`${cluster.consoles[0]}/#/${route}`);

test('Cluster shows the nodes and their leader', async () => {
  await visit('cluster');
  await see('3 of 3 nodes respond');
  await page.getByRole('heading', { name: /Node \d Leader/ }).waitFor();
  await expectSound(page);
});

test('Mesh shows a mesh as soon as it is created', async () => {
  await visit('mesh');
  await see('There is no mesh yet');
  await meshstore('mesh', 'seed', 'seed', 'first', '--address', '192.0.2.1', '--join', 'open');
  await page.getByRole('heading', { level: 1, name: 'seed' }).waitFor();
  await expectSound(page);
});

test('Data filters and edits documents', async () => {
  await fill('shop.orders', [
    { _id: 'first', item: 'tea', note: HOSTILE },
    { _id: 'second', item: 'jam' },
  ]);
  await visit('data/collections/shop.orders');
  await row('second').waitFor();
  await find('{"_id": "first"}');
  await row('second').waitFor({ state: 'detached' });
  await edit('first', 'tea', 'coffee');
  await confirm('Save');
  expect(JSON.parse(await meshstore('doc', 'get', 'shop.orders', 'first', '--raw')).item).toBe('coffee');
  await expectSound(page);
});

test('Registry lists a contract', async () => {
  await meshstore('registry', 'push', CONTRACT);
  await visit('registry');
  await page.getByRole('table', { name: 'Contracts' }).getByRole('link').first().waitFor();
  await expectSound(page);
});

test('Grants shows a grant, and Audit its record', async () => {
  await call('Policy/Grant', { to: 'person/ada', granted: 'read config', reason: HOSTILE });
  await visit('grants');
  await see('person/ada', page.getByRole('table', { name: 'Grants' }));
  await expectSound(page);
  await visit('audit');
  await page.getByRole('heading', { level: 1, name: 'Audit' }).waitFor();
  await row('grant').first().waitFor();
  await expectSound(page);
});

test.each([
  ['backups', 'No scheduled backups yet'],
  ['migrations?service=new', 'new has no migrations'],
])('%s says that there are none', async (route, words) => {
  await visit(route);
  await see(words);
  await expectSound(page);
});
