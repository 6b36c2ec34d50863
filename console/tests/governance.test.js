// The pages Audit, Grants and Migrations against a real cluster that knows its callers. The groups run in order, and the first
// sees the store empty.
// @module-tag second-tier

import { once } from 'node:events';
import { request } from 'node:https';
import { json } from 'node:stream/consumers';

import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { Cluster, HOSTILE, expectSound, launch, open, picture, until } from './support/browser.js';

const USERS = 20_000;

const tokens = {};
let browser, cluster, page;

/** Calls the API as one of `tokens`. A refusal is a response with a `code`. */
async function attempt(method, body, as = 'admin') {
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${tokens[as]}` };
  const options = { method: 'POST', headers, ca: cluster.read('tls/ca.crt') };
  const sent = request(`https://${cluster.addresses[0]}/meshstore.v1.${method}`, options).end(JSON.stringify(body));
  return json((await once(sent, 'response'))[0]);
}

async function call(method, body, as) {
  const response = await attempt(method, body, as);
  expect(response.message).toBeUndefined();
  return response;
}

const visit = (route, on = page) => on.evaluate((hash) => (location.hash = hash), `#/${route}`);
const see = (words, on = page) => on.getByText(words).first().waitFor();
const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const rows = (table) => page.getByRole('table', { name: table, exact: true }).locator('tbody tr');
const row = (table, hasText) => rows(table).filter({ hasText });
const texts = (locator) => expect.poll(() => locator.allTextContents(), { timeout: 60_000 });
const may = async (principal, needed) => (await call('Policy/Explain', { principal, needed })).allowed === true;

/** Opens the dialog of a change, fills it in, and sends it. */
async function change(opener, fields = {}, meanwhile = () => undefined) {
  await opener.click();
  await meanwhile();
  const dialog = page.getByRole('dialog');
  for (const [name, value] of Object.entries(fields)) {
    const field = dialog.locator(`[name=${name}]`);
    await (['ttl', 'permission'].includes(name) ? field.selectOption(value) : field.fill(value));
  }
  await dialog.locator('[type=submit]').click();
  await dialog.waitFor({ state: 'detached' });
}

function askForAccess(name, collection, permission, reason) {
  const dataRequirements = { enabled: true, accessRequests: [{ collection, permission, reason }] };
  const spec = { endpoints: { grpc: 50051, health: 50052 }, dataRequirements };
  const manifest = { kind: 'AOLService', apiVersion: 'v1', metadata: { name, version: '1.0.0' }, spec };
  return call('Broker/ApplyManifest', { service: name, manifest: JSON.stringify(manifest) });
}

beforeAll(async () => {
  const prepare = async (made) => {
    const add = async (...who) => (await made.command('security', 'token', 'add', 'tls', ...who)).trim();
    tokens.admin = made.read('tls/admin.token').trim();
    tokens.eve = await add('--person', 'eve');
    for (const service of ['shop', 'billing']) tokens[service] = await add('--service', service);
  };
  [browser, cluster] = await Promise.all([launch(), Cluster.start({ size: 3, tls: true, prepare })]);
  page = await open(browser, `${cluster.consoles[0]}/#/audit`, { token: tokens.admin });
});

afterAll(() => Promise.all([browser?.close(), cluster?.stop()]));

test('an empty store says so on each page', async () => {
  for (const [route, words] of [
    ['audit', 'Nothing is recorded yet'],
    ['grants', 'Nothing is granted yet'],
    ['grants/quotas', 'Nobody has a quota'],
    ['grants/collections', 'There are no collections'],
    ['grants/requests', 'No request is open'],
    ['grants/why', 'Name a caller'],
    ['migrations?service=shop', 'shop has no migrations'],
    ['migrations', 'No service has collections'],
  ]) {
    await visit(route);
    await see(words);
  }
  await expectSound(page);
});

describe('with a shop', () => {
  beforeAll(async () => {
    await call('Broker/RequestCollection', { collection: 'orders' }, 'shop');
    await call('Broker/RequestCollection', { collection: 'customers' }, 'shop');
    await call(
      'Broker/Insert',
      { collection: 'orders', documentsJson: ['{"item": "tea"}', '{"item": "jam"}'] },
      'shop',
    );
    await call('Policy/Grant', { to: 'service/*', granted: 'read config', reason: 'All services read their settings' });
    await call('Policy/Grant', { to: 'person/ada', granted: `read state:${HOSTILE}`, reason: HOSTILE });
  });

  test('roles and rules are made, changed and revoked', async () => {
    await visit('grants/roles');
    await change(button('New role…'), { name: 'till', description: HOSTILE, rules: 'read config\nwrite lease' });
    await change(button('Edit', row('Roles', 'till')), { rules: 'write lock:till/*\nwrite lease' }, () =>
      call('Policy/PutRole', { role: { name: 'till', description: `${HOSTILE} too` }, updateMask: ['description'] }),
    );
    await row('Roles', 'write lock:till/*').getByText(`${HOSTILE} too`).waitFor();
    await expectSound(page);
    await visit('grants');
    await change(button('Grant…'), {
      to: 'service/till-1',
      granted: 'role till',
      ttl: '8 hours',
      reason: 'Opens today',
    });
    await texts(row('Grants', 'role till').locator('time')).toHaveLength(2);
    expect(await may('service/till-1', 'write lock:till/1')).toBe(true);
    await expectSound(page);
    await picture(page, 'grants-rules');
    await change(button('Revoke', row('Grants', 'role till')));
    await texts(rows('Grants').locator('strong')).toEqual(['person/ada', 'service/*']);
    expect(await may('service/till-1', 'write lock:till/1')).toBe(false);
    await visit('grants/roles');
    await change(button('Delete', row('Roles', 'till')));
    await texts(rows('Roles').locator('strong')).toEqual(['admin', 'reader', 'writer']);
  });

  /** Edits a field of the open dialog, and saves twice: a conflict must not go away by insisting. */
  async function expectConflict(name, value, message) {
    const dialog = page.getByRole('dialog');
    await dialog.locator(`[name=${name}]`).fill(value);
    for (let tries = 0; tries < 2; tries++) {
      await Promise.all([page.waitForResponse(/Policy\/List/), button('Save').click()]);
      await dialog.getByText(message).waitFor();
    }
    await expectSound(page, { failedCalls: true });
    page.errors.length = 0;
    await page.keyboard.press('Escape');
  }

  test('a role that is saved from an older page does not restore a removed rule', async () => {
    const put = (...rules) => call('Policy/PutRole', { role: { name: 'clerk', rules } });
    const stored = async () => (await call('Policy/ListRoles', {})).roles.at(-1).rules;
    await put('read config', 'admin registry');
    await visit('grants/roles');
    await page.reload();
    await button('Edit', row('Roles', 'clerk')).click();
    await put('read config');
    await expectConflict('rules', 'read config\nadmin registry\nwrite lease', 'the role clerk was changed');
    await button('New role…').click();
    await page.getByLabel('Name').fill('clerk');
    await expectConflict('rules', 'admin *', 'the role clerk exists already');
    expect(await stored()).toEqual(['read config']);
    await change(button('Edit', row('Roles', 'clerk')), { rules: 'read config\nwrite lease' });
    expect(await stored()).toEqual(['read config', 'write lease']);
    await call('Policy/DeleteRole', { name: 'clerk' });
  });

  test('a quota that is saved from an older page does not undo another change', async () => {
    const put = (callsPerSecond) => call('Policy/PutQuota', { quota: { of: 'service/mailer', callsPerSecond } });
    await put(500);
    await visit('grants/quotas');
    await button('Edit', row('Quotas', 'service/mailer')).click();
    await put(10);
    await expectConflict('callsPerSecond', '600', 'the quota of service/mailer was changed');
    expect((await call('Policy/ListQuotas', {})).quotas[0].callsPerSecond).toBe(10);
    await call('Policy/DeleteQuota', { of: 'service/mailer' });
    await page.reload();
  });

  test('quotas keep their digits', async () => {
    await visit('grants/quotas');
    await change(button('New quota…'), { of: 'service/reports', maxDocuments: '9007199254740993' });
    await change(button('Edit'), { callsPerSecond: '500' }, () =>
      call('Policy/PutQuota', { quota: { of: 'service/reports', maxBytes: 777 }, updateMask: ['max_bytes'] }),
    );
    await row('Quotas', '500').getByText('9,007,199,254,740,993').waitFor();
    await row('Quotas', '500').getByText('777').waitFor();
    await expectSound(page);
    await change(button('Delete'));
    await see('Nobody has a quota');
  });

  test('requests for access are decided, and collections shared', async () => {
    await askForAccess('reports', 'shop.orders', 'write', 'Orders are counted each night');
    await askForAccess('mailer', 'shop.customers', 'read', HOSTILE);
    await visit('grants/requests');
    await texts(rows('Requests for access')).toHaveLength(2);
    await expectSound(page);
    await picture(page, 'grants-requests');
    await change(button('Approve', row('Requests for access', 'reports')), { permission: 'read' });
    await change(button('Deny', row('Requests for access', 'mailer')));
    await see('No request is open');
    await visit('grants/requests?denied=too');
    await row('Requests for access', 'denied by person/admin').waitFor();
    await visit('grants/collections');
    await row('Collections', 'reports (read)').getByRole('link', { name: 'shop.orders' }).click();
    await change(button('Grant…'), { service: 'billing', permission: 'read', reason: HOSTILE });
    await change(button('Revoke', row('Grants on the collection', 'reports')));
    await texts(rows('Grants on the collection').locator('strong')).toEqual(['billing']);
    expect(await may('service/reports', 'read collection:shop.orders')).toBe(false);
    await expectSound(page);
  });

  test('the trail names what each refused call needed, and leads to the grant', async () => {
    const order = { collection: 'shop.orders', documentsJson: ['{}'] };
    await call('Broker/Find', { collection: 'shop.orders', filterJson: JSON.stringify({ item: HOSTILE }) }, 'billing');
    await attempt('Policy/Grant', { to: 'person/eve', granted: 'read config' }, 'eve');
    await attempt('Registry/SearchContracts', { words: 'salaries' }, 'eve');
    await attempt('Migrations/ListMigrations', { service: 'shop' }, 'eve');
    await attempt('Broker/Find', { service: 'shop', collection: 'orders' }, 'eve');
    await attempt('Broker/Insert', order, 'billing');
    const refusals = async () => (await call('Audit/List', { outcome: 'AUDIT_OUTCOME_DENIED' })).operations;
    await until('the refusals in the trail', async () => (await refusals())?.length === 5);
    await visit('audit');
    await row('Operations', 'onerror').first().waitFor();
    await expectSound(page);
    await picture(page, 'audit-operations');
    await page.getByRole('link', { name: 'Refusals' }).click();
    await texts(rows('Operations')).toHaveLength(5);
    expect((await rows('Operations').locator('td:nth-child(6) code').allTextContents()).toSorted()).toEqual([
      'admin collection:shop.*',
      'admin config',
      'read collection:shop.*',
      'read registry',
      'write collection:shop.orders',
    ]);
    await row('Operations', 'insert').getByRole('link', { name: 'Why?' }).click();
    await see('service/billing may not write collection:shop.orders');
    await row('Rules', 'grant of its owner').getByText('only read').waitFor();
    await expectSound(page);
    await picture(page, 'grants-why');
    await change(button('Grant it…'));
    await row('Rules', 'allows it').waitFor();
    await call('Broker/Insert', order, 'billing');
  });

  test('the trail is filtered and paged', async () => {
    const operations = () => rows('Operations').locator('td:nth-child(3)');
    await visit('audit');
    await operations().first().waitFor();
    await page.getByLabel('Who').fill('service/shop');
    await page.getByRole('combobox', { name: 'Operation' }).selectOption('all changes');
    await button('Show').click();
    await texts(operations()).toEqual(['insert', 'declare', 'declare']);
    await page.getByRole('link', { name: 'shop.customers' }).click();
    await texts(operations()).toEqual(['declare']);
    await page.getByLabel('Before').fill('2020-01-01T00:00');
    await button('Show').click();
    await see('No operation matches');
    const insert = () => call('Broker/Insert', { collection: 'customers', documentsJson: ['{}'] }, 'shop');
    await Promise.all(Array.from({ length: 60 }, insert));
    await visit('audit?collection=shop.customers&operation=insert&since=2020-01-01T00:00');
    await texts(operations()).toHaveLength(50);
    await button('Next').click();
    await texts(operations()).toHaveLength(10);
  });

  test('the trail is verified, also against a seal from before', async () => {
    await until('a seal', async () => (await call('Audit/Verify', {})).lastSeal);
    await visit('audit/verify');
    await button('Verify the trail').click();
    await see('The trail is intact');
    await page.getByLabel('A seal').fill(await page.locator('.command').textContent());
    await button('Verify the trail').click();
    await see('It contains your seal');
    await expectSound(page);
    await picture(page, 'audit-verify');
    await page.getByLabel('A seal').fill('0'.repeat(64));
    await button('Verify the trail').click();
    await see('Your seal is not in the trail');
  });
});

describe('migrations', () => {
  const service = 'accounts';
  const collection = 'users';
  const EMAIL = {
    description: 'Each address belongs to one user',
    up: [
      { renameField: { collection, from: 'mail', to: 'email' } },
      { addIndex: { collection, fields: ['email'], unique: true } },
    ],
    down: [{ dropIndex: { collection, name: 'email_1' } }, { renameField: { collection, from: 'email', to: 'mail' } }],
  };
  const card = (version) => page.getByRole('article', { name: `Migration ${version} of ${service}` });
  const state = (version, words) => card(version).getByRole('status').filter({ hasText: words }).first().waitFor();
  const begin = (version, name, file) =>
    call('Migrations/BeginMigration', { service, version, name, after: version - 1, migration: JSON.stringify(file) });
  const steer = (how) => attempt('Migrations/SteerMigration', { service, steer: `MIGRATION_STEER_${how}` });
  const last = async () => (await call('Migrations/ListMigrations', { service })).migrations.at(-1);
  const is = async (wanted) => (await last()).state === `MIGRATION_STATE_${wanted}`;

  beforeAll(async () => {
    const up = [{ createCollection: { name: collection } }];
    await begin(1, 'users', { description: HOSTILE, up, down: [{ dropCollection: collection }] });
    for (let first = 0; first < USERS; first += 1_000) {
      const documentsJson = Array.from({ length: 1_000 }, (_, index) => `{"mail": "${first + index}@example.org"}`);
      await call('Broker/Insert', { service, collection, documentsJson });
    }
  });

  /** Nothing holds a migration back, so it may end before it is paused. Then it is undone, and `pause` gets another try. */
  function untilPaused(pause) {
    return until('a paused migration', async () => {
      await pause();
      if (await is('PAUSED')) return true;
      await call('Migrations/UndoMigration', { service, version: 2 });
      await until('the way back', () => is('WITHDRAWN'));
      return false;
    });
  }

  async function beginAndPause() {
    await begin(2, 'email', EMAIL);
    await until('its list of work', async () => (await last()).work.length > 0 || is('APPLIED'));
    await steer('PAUSE');
  }

  async function resumeAndPauseOnThePage() {
    if (!(await is('PAUSED'))) await untilPaused(beginAndPause);
    await change(button('Resume'));
    await until('the migration to stop', async () => {
      // The buttons are gone once it has ended.
      await button('Pause')
        .last()
        .click({ timeout: 500 })
        .catch(() => undefined);
      return !(await is('RUNNING'));
    });
  }

  test('one is watched, steered and undone', async () => {
    await untilPaused(beginAndPause);
    await visit('migrations');
    await state(2, 'paused');
    await expectSound(page, { failedCalls: true });
    await picture(page, 'migrations-overview');
    await untilPaused(resumeAndPauseOnThePage);
    await state(2, 'paused');
    await see(`${Number((await last()).work[0].done).toLocaleString('en')} of 20,000 documents`);
    await change(button('Give up'));
    await row('Services', 'cancelled').getByRole('link', { name: service }).click();
    await see('accounts is at version 1');
    await begin(2, 'email', EMAIL);
    await see('accounts is at version 2');
    await button('Undo').click();
    await page.getByRole('dialog').getByText('email is called mail').waitFor();
    await expectSound(page, { failedCalls: true });
    await button('Undo', page.getByRole('dialog')).click();
    await state(2, /^undone$/);
  });

  test('an undo says what it destroys, and needs a confirmation', async () => {
    const notes = { service: 'diary', collection: 'notes' };
    const file = { up: [{ createCollection: { name: 'notes' } }], down: [{ dropCollection: 'notes' }] };
    await call('Migrations/BeginMigration', {
      service: 'diary',
      version: 1,
      name: 'notes',
      migration: JSON.stringify(file),
    });
    await visit('migrations?service=diary');
    await see('diary is at version 1');
    await button('Undo').click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('drops the collection notes').waitFor();
    expect(await dialog.getByRole('checkbox').count()).toBe(0);
    await call('Broker/Insert', { ...notes, documentsJson: ['{}', '{}', '{}'] });
    await button('Undo', dialog).click();
    await dialog.getByText('dropping notes destroys 3 documents for good').waitFor();
    await button('Undo', dialog).click();
    expect((await call('Broker/Find', notes)).documents).toHaveLength(3);
    await expectSound(page, { failedCalls: true });
    await picture(page, 'migrations-undo');
    await dialog.getByLabel('Destroy this data').check();
    await button('Undo', dialog).click();
    await see('No migration of diary is in effect');
    expect((await attempt('Broker/Find', notes)).code).toBe('not_found');
  });

  test('one that fails names the document', async () => {
    const up = [{ changeField: { collection, field: 'mail', rules: { type: 'integer' } } }];
    await begin(2, 'numbers', { up, down: 'irreversible' });
    await until('its end', async () => (await last()).failed);
    await visit('migrations?service=accounts');
    await page.reload();
    await state(2, 'failed');
    await see('cannot be converted to an integer');
    await card(1).locator('summary').click();
    await see('createCollection');
    await expectSound(page, { failedCalls: true });
    await picture(page, 'migrations-service');
  });

  test('an index that cannot be built is shown, too', async () => {
    const named = { service: 'shop', collection: 'items' };
    await call('Broker/RequestCollection', named);
    await call('Broker/Insert', { ...named, documentsJson: ['{"code": 1}', '{"code": 1}'] });
    const index = { fields: [{ field: 'code' }], unique: true };
    await call('Broker/RequestCollection', { ...named, indexes: { indexes: [index] } });
    await until('its end', async () => (await call('Broker/ShowCollection', named)).collection.indexes[0].failed);
    await visit('migrations');
    await see('Index code_1 of shop.items could not be built');
  });
});

test('without permission each page says what is missing', async () => {
  const denied = await open(browser, `${cluster.consoles[1]}/#/audit`, { token: tokens.eve });
  for (const [route, words] of [
    ['audit', "admin 'audit'"],
    ['grants', "read 'policy'"],
    ['grants/requests', "read 'collection'"],
    ['grants/roles', "read 'policy'"],
    ['migrations?service=shop', "read 'collection:shop.*'"],
    ['grants/why?principal=person/eve&needed=read+config', "read 'policy'"],
    ['migrations', "read 'collection'"],
  ]) {
    await visit(route, denied);
    await see(`meshstore policy grant person/eve ${words}`, denied);
  }
  await expectSound(denied, { failedCalls: true });
});
