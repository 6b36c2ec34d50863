// The page Registry against real clusters: one that knows no callers, and one that does. The groups run in order, and the first
// sees the store empty.
// @module-tag second-tier

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { Cluster, HOSTILE, expectSound, launch, open, picture } from './support/browser.js';

const EXAMPLES = join(import.meta.dirname, '../../examples/data/contracts');
const ADVENTURE_WORKS = '6aeafdc1-ed62-4c8f-bf0a-da1061c98cdb';
const LARGE = '123456789012345678901234567890';

const field = (name, logicalType, more) => ({ name, logicalType, ...more });
const NUMBER = field('number', 'integer', { primaryKey: true, required: true, description: 'Printed on the bill' });
const EMAIL = field('email', 'string', { classification: 'PII', description: 'Where the receipt goes' });
const ADDRESS = field('address', 'object', {
  properties: [
    field('street', 'string', { tags: ['personal-data'] }),
    field('country', 'string', { tags: ['pii=false'] }),
  ],
});
const TOTAL = field('total', 'number', { physicalType: 'DECIMAL(12,2)', logicalTypeOptions: { maximum: 'LARGE' } });

function contract(id, name, properties, { purpose = `All about ${id}`, team = 'sales', ...more } = {}) {
  return {
    apiVersion: 'v3.1.0',
    kind: 'DataContract',
    id,
    name,
    version: '1.0.0',
    status: 'draft',
    description: { purpose },
    team: { name: team, members: [{ username: 'ada' }, { username: 'grace' }] },
    schema: [{ name: id, physicalName: `shop.${id}`, properties }],
    ...more,
  };
}

function orders(...properties) {
  const roles = [{ role: 'support', access: 'read' }];
  return contract('orders', 'Orders', properties, { purpose: 'What customers have ordered', status: 'active', roles });
}

let browser, cluster, page;

function push(document, ...options) {
  writeFileSync(join(cluster.directory, 'contract.json'), JSON.stringify(document).replace('"LARGE"', LARGE));
  return cluster.command('registry', 'push', 'contract.json', '--by', 'ada', ...options);
}

const visit = (route) => page.evaluate((hash) => (location.hash = hash), `#/registry${route}`);
const see = (words) => page.getByText(words).first().waitFor();
const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const rows = (table) => page.getByRole('table', { name: table, exact: true }).locator('tbody tr');
const texts = (locator) => expect.poll(() => locator.allTextContents(), { timeout: 60_000 });
const status = async (id, ...as) => JSON.parse(await cluster.command('registry', 'show', id, '--json', ...as)).status;

async function decide(card, verb, fields) {
  await button(verb, page.getByRole('article', { name: card })).click();
  for (const [label, value] of Object.entries(fields)) await page.getByRole('dialog').getByLabel(label).fill(value);
  await button(verb, page.getByRole('dialog')).click();
}

beforeAll(async () => {
  [browser, cluster] = await Promise.all([launch(), Cluster.start({ size: 3 })]);
  page = await open(browser, `${cluster.consoles[0]}/#/registry`);
});

afterAll(() => Promise.all([browser?.close(), cluster?.stop()]));

test('an empty registry says how to begin', async () => {
  await see('There are no contracts yet');
  await expectSound(page);
  await page.getByRole('link', { name: 'Reviews' }).click();
  await see('No contract waits for a review');
  await see('No request for approval is open');
  await page.getByRole('link', { name: 'Personal data' }).click();
  await see('No contract has personal data');
  await visit('?words=anything');
  await see('No contract matches');
});

describe('with contracts', () => {
  beforeAll(async () => {
    await cluster.command('registry', 'push', join(EXAMPLES, 'postgresql-adventureworks-contract.odcs.yaml'));
    await cluster.command('registry', 'push', join(EXAMPLES, 'all-schema-types.odcs.yaml'));
    await push(orders(NUMBER, EMAIL, ADDRESS));
    await push(orders(NUMBER, EMAIL, ADDRESS, TOTAL), '--bump', 'minor', '--notes', 'Totals for the reports');
    const number = { ...NUMBER, logicalType: 'string' };
    const phone = field('phone', 'string', { tags: ['PII'] });
    const last = orders(number, ADDRESS, { ...TOTAL, description: 'With tax' }, phone);
    await push(last, '--bump', 'major', '--allow-breaking', '--notes', 'Receipts go to the phone');
    await push(contract('bills', 'Bills', [NUMBER], { team: 'finance', purpose: 'What is owed, and since when' }));
    await push(contract('stock', 'Stock', [NUMBER], { team: 'warehouse', purpose: 'What is on the shelves' }));
    await push(contract('returns', 'Returns', [NUMBER, EMAIL], { purpose: 'Parcels that came back' }));
    await cluster.command('broker', 'declare', 'shop.orders');
    await cluster.command('broker', 'grant', 'shop.orders', 'analytics', 'read');
  });

  test('lists, filters and searches them', async () => {
    await visit('');
    await see('6 contracts');
    await expectSound(page);
    await picture(page, 'registry-contracts');
    await page.getByLabel('Personal data').selectOption('with');
    await button('Search').click();
    await texts(rows('Contracts').getByRole('link')).toEqual(['Returns', 'Orders']);
    await button('Clear').click();
    await see('6 contracts');
    await page.getByLabel('Words').fill('shelves');
    await page.keyboard.press('Enter');
    await texts(rows('Matches').getByRole('link')).toEqual(['Stock']);
    await visit('?team=finance&status=draft');
    await texts(rows('Contracts').getByRole('link')).toEqual(['Bills']);
    expect(await page.getByLabel('Status').inputValue()).toBe('draft');
  });

  test('shows the fields of a contract, the nested ones too', async () => {
    await visit('/contracts/orders');
    const names = ['number', 'address', 'address.street', 'address.country', 'total', 'phone'];
    await texts(rows('Fields of orders').locator('code')).toEqual(names);
    await texts(rows('Fields of orders').filter({ hasText: 'personal' }).locator('code')).toEqual([
      'address.street',
      'phone',
    ]);
    await expectSound(page);
    await picture(page, 'registry-contract');
  });

  test('shows versions side by side, and marks what breaks', async () => {
    await visit('/contracts/orders/versions');
    await see('From 1.1.0 to 2.0.0: 2 breaking changes');
    const breaking = (table) => rows(table).filter({ hasText: 'breaking' });
    await texts(breaking('Versions').getByRole('link')).toEqual(['2.0.0']);
    await texts(breaking('Changes').locator('td:first-child')).toEqual(['orders.email', 'orders.number']);
    const marked = await breaking('Side by side').locator('del, ins').allTextContents();
    expect(marked.map((line) => line.trim())).toEqual(['logicalType: integer', 'logicalType: string', '- name: email']);
    await expectSound(page);
    await page.setViewportSize({ width: 1280, height: 1400 });
    await picture(page, 'registry-differences');
    await page.setViewportSize({ width: 1280, height: 800 });
    await page.getByRole('button', { name: 'unchanged lines' }).first().click();
    await see('purpose: What customers have ordered');
    await page.getByRole('link', { name: '1.1.0' }).click();
    await see('From 1.0.0 to 1.1.0: nothing breaks');
    await see(`maximum: ${LARGE}`);
    await page.getByLabel('With').selectOption('2.0.0');
    await see('From 1.0.0 to 2.0.0');
    await cluster.command('registry', 'compatibility', 'orders', 'none');
    await page.reload();
    await see('From 1.0.0 to 2.0.0: not checked');
  });

  test('folds a very large contract, and its differences', async () => {
    await visit(`/contracts/${ADVENTURE_WORKS}`);
    await page.locator('summary', { hasText: /^employee / }).click();
    await rows('Fields of employee').filter({ hasText: 'birthdate' }).waitFor();
    const { document } = JSON.parse(await cluster.command('registry', 'show', ADVENTURE_WORKS, '--json'));
    document.schema.splice(20, 10);
    await push(document, '--bump', 'major', '--allow-breaking');
    await visit(`/contracts/${ADVENTURE_WORKS}/versions`);
    await see('10 breaking changes');
    expect(await rows('Side by side').count()).toBe(400);
    await button('Show more lines').click();
    await texts(rows('Side by side').filter({ hasText: 'breaking' })).toHaveLength(10);
  });

  test('says who uses personal data', async () => {
    await visit('/personal');
    await see('2 contracts with personal data');
    const card = page.getByRole('article', { name: 'Orders' });
    await card.getByText('analytics (read)').waitFor();
    for (const words of ['sales', 'ada, grace', 'support (read)', 'address.street, phone']) {
      expect(await card.textContent()).toContain(words);
    }
    await expectSound(page);
    await picture(page, 'registry-personal');
  });

  test('reviewers approve and reject, and nobody else', async () => {
    for (const id of ['bills', 'stock']) {
      await cluster.command(
        'registry',
        'submit',
        id,
        '--to',
        'linus,grace',
        '--message',
        'For the new shop',
        '--by',
        'ada',
      );
    }
    const request = { contract_id: 'returns', approvers: ['linus', 'grace'], notes: 'It has e-mail addresses' };
    await cluster.command('registry', 'item', 'create', 'approvals', JSON.stringify(request), '--by', 'ada');
    await visit('/reviews');
    await see('Waiting for linus and grace');
    await expectSound(page);
    await picture(page, 'registry-reviews');
    await decide('Review of Bills', 'Approve', { 'Your name': 'eve' });
    await see('eve is not a reviewer');
    await page.keyboard.press('Escape');
    await decide('Review of Bills', 'Approve', { 'Your name': 'linus' });
    await page.getByRole('article', { name: 'Review of Bills' }).waitFor({ state: 'detached' });
    await decide('Review of Stock', 'Reject', { 'Your name': 'grace', Reason: 'Say which shelves' });
    await see('No contract waits for a review');
    await decide('Approval of returns', 'Approve', { 'Your name': 'linus' });
    await see('Waiting for grace.');
    await decide('Approval of returns', 'Approve', { 'Your name': 'grace' });
    await see('No request for approval is open');
    expect(await Promise.all(['bills', 'stock', 'returns'].map((id) => status(id)))).toEqual([
      'active',
      'draft',
      'active',
    ]);
    await visit('/contracts/stock/reviews');
    await see('grace rejected it');
    await see('Say which shelves');
    await expectSound(page, { failedCalls: true });
  });

  /** Pushes a version whose fields are the key and `name`, so that another name is a breaking change. */
  const pushWith = (id, version, name, more) =>
    push(contract(id, id, [NUMBER, field(name, 'string')], { version, ...more }), '--allow-breaking');
  const submit = (id) => cluster.command('registry', 'submit', id, '--to', 'linus', '--by', 'ada');

  test('an approval is refused if another version was submitted meanwhile', async () => {
    await pushWith('carts', '2.0.1', 'a');
    await submit('carts');
    await visit('/contracts/carts/reviews');
    await button('Approve').click();
    const dialog = page.getByRole('dialog', { name: 'Approve carts 2.0.1?' });
    await dialog.getByLabel('Your name').fill('linus');
    await cluster.command('registry', 'set-status', 'carts', 'draft', '--by', 'ada');
    await pushWith('carts', '3.0.0', 'b');
    await submit('carts');
    await button('Approve', dialog).click();
    await see('version 3.0.0 of the contract carts is under review, not 2.0.1');
    expect(await status('carts')).toBe('pending_review');
    await page.keyboard.press('Escape');
  });

  test('a review stays with its version', async () => {
    await pushWith('offers', '3.0.0', 'a');
    await submit('offers');
    await cluster.command('registry', 'approve', 'offers', '--by', 'linus');
    await pushWith('offers', '4.0.0', 'b', { status: 'active' });
    await visit('/contracts/offers/reviews');
    await see('Version 4.0.0 has no review');
    await page.getByRole('article').getByRole('heading', { name: 'offers 3.0.0' }).waitFor();
  });

  test('a request for an earlier version can only be closed', async () => {
    await pushWith('parcels', '1.0.0', 'a');
    const request = { contract_id: 'parcels', approvers: ['linus', 'grace'] };
    await cluster.command('registry', 'item', 'create', 'approvals', JSON.stringify(request), '--by', 'ada');
    await visit('/contracts/parcels/reviews');
    await decide('Approval of parcels', 'Approve', { 'Your name': 'linus' });
    await see('Waiting for grace.');
    await pushWith('parcels', '3.0.0', 'b');
    await decide('Approval of parcels', 'Approve', { 'Your name': 'grace' });
    await see('3.0.0 needs a new request');
    await page.reload();
    await see('The contract is at version 3.0.0 now');
    expect(await button('Approve').count()).toBe(0);
    await picture(page, 'registry-outdated');
    await decide('Approval of parcels', 'Reject', { 'Your name': 'grace', Reason: 'Outdated' });
    await see('grace rejected it');
    expect(await status('parcels')).toBe('draft');
  });

  test('a reviewer sees a rejected change again', async () => {
    await pushWith('prices', '1.0.0', 'a');
    await pushWith('prices', '2.0.0', 'b');
    await submit('prices');
    await cluster.command('registry', 'reject', 'prices', '--feedback', 'We read a', '--by', 'linus');
    await pushWith('prices', '2.0.1', 'b', { purpose: 'Only the description is new' });
    await submit('prices');
    await visit('/contracts/prices/reviews');
    await page.getByRole('link', { name: 'See what has changed' }).click();
    await see('From 1.0.0 to 2.0.1: 1 breaking change');
  });

  test('hostile names stay text', async () => {
    const id = `a/b?c#${HOSTILE}`;
    const hostile = (name) => contract(id, HOSTILE, [{ ...EMAIL, name }], { purpose: HOSTILE, team: HOSTILE });
    await push(hostile(HOSTILE));
    await push(hostile('x'.repeat(200)), '--bump', 'major', '--allow-breaking', '--notes', HOSTILE);
    await cluster.command('registry', 'submit', id, '--to', HOSTILE, '--message', HOSTILE, '--by', 'ada');
    await visit('/personal');
    await page.getByRole('article', { name: HOSTILE }).waitFor();
    await expectSound(page, { failedCalls: true });
    await visit('');
    await rows('Contracts').getByRole('link', { name: HOSTILE }).click();
    await see('1 schema');
    await page.getByRole('link', { name: 'Reviews' }).click();
    await page.getByRole('link', { name: 'See what has changed' }).click();
    await see(`- name: ${JSON.stringify(HOSTILE)}`);
    await expectSound(page, { failedCalls: true });
    expect(await page.title()).not.toBe('owned');
  });
});

describe('where nodes know their callers', () => {
  const ADMIN = ['--ca', 'tls/ca.crt', '--token-file', 'tls/admin.token'];

  beforeAll(async () => {
    await Promise.all([page.context().close(), cluster.stop()]);
    let token;
    const prepare = async (made) =>
      (token = await made.command('security', 'token', 'add', 'tls', '--person', 'linus'));
    cluster = await Cluster.start({ size: 3, tls: true, prepare });
    page = await open(browser, `${cluster.consoles[0]}/#/registry`, { token: token.trim() });
  });

  test('one needs a grant, and reviews in one’s own name', async () => {
    await see('person/linus may not');
    await expectSound(page, { failedCalls: true });
    await push(contract('bills', 'Bills', [NUMBER]), ...ADMIN);
    await cluster.command('registry', 'submit', 'bills', '--to', 'linus', ...ADMIN);
    await cluster.command('policy', 'grant', 'person/linus', 'write', 'registry', ...ADMIN);
    await visit('/reviews');
    await decide('Review of Bills', 'Approve', { Comment: 'Good' });
    await see('No contract waits for a review');
    await visit('/contracts/bills/reviews');
    await see('linus approved it');
    expect(await status('bills', ...ADMIN)).toBe('active');
  });
});
