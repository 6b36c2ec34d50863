// What the console shows to users with few permissions, and of whom, against a node that knows its callers.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, expect, onTestFinished, test } from 'vitest';

import { Cluster, expectSound, launch, open, picture } from './support/browser.js';

const tokens = {};

async function addPeople(unstarted) {
  tokens.admin = unstarted.read('tls/admin.token').trim();
  for (const name of ['ada', 'bob', 'cleo', 'dan', 'ops']) {
    tokens[name] = (await unstarted.command('security', 'token', 'add', 'tls', '--person', name)).trim();
    writeFileSync(join(unstarted.directory, `tls/${name}.token`), tokens[name], { mode: 0o600 });
  }
}

const [cluster, browser] = await Promise.all([Cluster.start({ tls: true, prepare: addPeople }), launch()]);
afterAll(() => Promise.all([browser.close(), cluster.stop()]));

const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
const as = (name, ...words) => cluster.command(...words, '--ca', 'tls/ca.crt', '--token-file', `tls/${name}.token`);
const grant = (name, ...rule) => as('admin', 'policy', 'grant', `person/${name}`, ...rule);
const rows = (page, table) => page.getByRole('table', { name: table, exact: true }).locator('tbody tr');
const column = (page, table, number) => rows(page, table).locator(`td:nth-child(${number})`).allTextContents();
const go = (page, route) => page.evaluate((hash) => (location.hash = hash), `#/${route}`);

async function visit(name, route) {
  const page = await open(browser, `${cluster.consoles[0]}/#/${route}`, { token: tokens[name] });
  onTestFinished(() => page.context().close());
  return page;
}

test('a user with one mailbox finds it with its rates, and sees no totals of others', async () => {
  for (const mailbox of ['billing', 'billing-secret', 'billing-secret', 'stock']) {
    await as('admin', 'mailbox', 'send', '--from', 'shop', '--to', mailbox, 'hello');
    await as('admin', 'mailbox', 'subscribe', mailbox, 'news');
  }
  const page = await visit('ada', 'mailboxes');
  await page.getByText('Not permitted').waitFor();
  await grant('ada', 'write', 'messages:billing');
  await eventually(() => column(page, 'Mailboxes', 1)).toEqual(['billing']);
  await eventually(() => column(page, 'Mailboxes', 10)).toEqual(['0']);
  await eventually(() => column(page, 'Subscriptions', 1)).toEqual(['billing']);
  expect(await page.getByRole('region', { name: 'All mailboxes' }).textContent()).toMatch(/^Depth1.*In 1 mailbox that/);
  await picture(page, 'rights-mailboxes');
  await rows(page, 'Mailboxes').getByRole('link').click();
  await eventually(() => page.getByRole('region', { name: 'Activity' }).textContent()).toContain('Consumers0');
  await go(page, 'mailboxes/stock');
  await page.getByText('Not permitted').waitFor();
  await expectSound(page, { failedCalls: true });

  await go(page, 'cluster');
  await page.locator('.cluster-totals:not(.loading)').waitFor();
  expect(await page.locator('.cluster-totals dt').allTextContents()).toEqual(['Revision', 'Term', 'Version']);
  const status = await as('ada', 'status');
  expect(status).toMatch(/1 ready/);
  expect(await as('ada', 'mailbox', 'list')).not.toMatch(/secret|stock/);
});

test('a user with one service finds its collections and their queries, and no others', async () => {
  const collections = ['hr.salaries', 'shop.orders'];
  for (const name of collections) {
    await as('admin', 'broker', 'declare', name);
    await as('admin', 'doc', 'insert', name, '{"amount": 1}');
    await as('admin', 'doc', 'find', name, '{"amount": 1}');
  }
  const queried = async (page) => new Set(await rows(page, 'Queries').getByRole('link').allTextContents());
  const admin = await visit('admin', 'data/queries');
  await eventually(() => queried(admin)).toEqual(new Set(collections));
  await grant('bob', 'write', 'collection:shop.*');
  const page = await visit('bob', 'data');
  await eventually(() => column(page, 'Collections', 1)).toEqual(['shop.orders']);
  await grant('bob', 'admin', 'collection:shop.*');
  await page.getByRole('link', { name: 'Slow queries' }).click();
  await eventually(() => queried(page)).toEqual(new Set(['shop.orders']));
  await expectSound(page);
  expect(await page.getByRole('main').textContent()).not.toMatch(/Not permitted|salaries/);
  await page.getByRole('link', { name: 'Sizes and growth' }).click();
  await page.getByRole('link', { name: 'shop.orders' }).first().waitFor();
  expect(await page.getByRole('main').textContent()).not.toContain('salaries');
});

test('the mesh appears when its permissions are granted, and its history names the caller', async () => {
  await as('admin', 'mesh', 'apply', join(import.meta.dirname, '../../examples/data/geant-mesh.yaml'));
  const page = await visit('ops', 'mesh?list=history');
  await page.getByText('read topology').waitFor();
  await expectSound(page, { failedCalls: true });
  await grant('ops', 'write', 'topology');
  await page.getByRole('img', { name: '22 nodes and 36 routes' }).waitFor();
  await page.getByRole('region', { name: 'Details' }).getByText('Not permitted').waitFor();
  await grant('ops', 'read', 'route');
  await page.getByText('Not permitted').waitFor({ state: 'detached' });

  await as('ops', 'mesh', 'route', 'delete', 'de1.de', 'gr1.gr', '--author', 'person/admin');
  const author = 'person/ops on behalf of person/admin';
  await eventually(() => column(page, 'History', 3)).toEqual([author, 'person/admin']);
  await page.getByRole('button', { name: 'Earlier' }).click();
  await page.getByText(`${author} edited the mesh`).waitFor();
  await picture(page, 'rights-history');
  expect(await as('ops', 'mesh', 'history', '--last', '1')).toContain(author);
  const audit = await visit('admin', 'audit?operation=change-topology');
  await eventually(() => column(audit, 'Operations', 2)).toEqual(['person/ops', 'person/admin']);
});

test('the audit trail shows whose delete removed a document, and is searched by id and by name', async () => {
  await as('admin', 'broker', 'declare', 'web.visits');
  await as('admin', 'doc', 'insert', 'web.visits', '{"_id": "v-17"}');
  for (const name of ['cleo', 'dan']) {
    await grant(name, 'write', 'collection:web.*');
    await as(name, 'doc', 'delete', 'web.visits', '{"_id": "v-17"}');
  }
  await as('dan', 'doc', 'delete', 'web.visits', '{"_id": "v-18"}');
  await eventually(() => as('admin', 'audit', 'list')).toContain('v-18');
  const page = await visit('admin', 'audit');
  await page.getByLabel('Id or text in filter').fill('v-17');
  await page.keyboard.press('Enter');
  await eventually(() => column(page, 'Operations', 2)).toEqual(['person/dan', 'person/cleo']);
  expect(await column(page, 'Operations', 5)).toEqual(['0', '1']);
  await picture(page, 'audit-search');
  await expectSound(page);
  await page.getByLabel('Who').fill('cleo');
  await page.keyboard.press('Enter');
  await eventually(() => column(page, 'Operations', 2)).toEqual(['person/cleo']);
});
