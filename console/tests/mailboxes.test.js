// The Mailboxes page in a browser, against real nodes.

import { afterAll, expect, onTestFinished, test } from 'vitest';

import { HOSTILE, expectSound, launch, open, picture, start } from './support/browser.js';
import { call } from './support/engines.js';

const browser = await launch();
afterAll(() => browser.close());

const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
const row = (page, text) => page.getByRole('row').filter({ hasText: text });
const card = (page, name) => page.getByRole('region', { name, exact: true });
const revisionOf = async (cluster) => (await call(cluster, 'Mailbox/Count', {})).header.revision;

async function visit(cluster, route, options) {
  const page = await open(browser, `${cluster.consoles[0]}/#/mailboxes${route}`, options);
  onTestFinished(() => page.context().close());
  return page;
}

/** Leaves 4 ready messages, 2 claimed ones, 1 delayed one and 3 dead letters, whose ids are `m0` to `m2`. */
async function fill(cluster, mailbox) {
  const settings = { maxMessages: 500, whenFull: 'REFUSE', maxDeliveries: 5, claimMs: 3_600_000 };
  await call(cluster, 'Mailbox/Configure', { mailbox, settings });
  const messages = Array.from({ length: 10 }, (_, index) => ({
    message: { id: `m${index}`, from: 'nl1.nl', to: mailbox, content: btoa(HOSTILE) },
  }));
  await call(cluster, 'Mailbox/Send', { messages });
  const { deliveries } = await call(cluster, 'Mailbox/Receive', { mailbox, maxMessages: 6 });
  const claims = deliveries.map(({ message, token }) => ({ id: message.id, token }));
  await call(cluster, 'Mailbox/Nack', { mailbox, claims: claims.slice(0, 3), deadLetter: true, reason: HOSTILE });
  await call(cluster, 'Mailbox/Nack', { mailbox, claims: claims.slice(3, 4), delayMs: 3_600_000 });
}

test('looking writes nothing, also before the first write of a mailbox', async () => {
  const cluster = await start();
  await call(cluster, 'Mesh/StoreMessage', { message: { id: 'old', from: 'a', to: 'b', timestamp: 1 } });
  const before = await revisionOf(cluster);
  const page = await visit(cluster, '');
  await expectSound(page);
  await picture(page, 'mailboxes-unused');
  await row(page, 'b').getByRole('link', { name: 'b', exact: true }).click();
  await page.getByText('There are no dead letters').waitFor();
  expect(await page.getByRole('region', { name: 'Messages' }).textContent()).toContain('Depth1Ready1');
  expect(await revisionOf(cluster)).toBe(before);
});

test('counts, settings and dead letters are shown, and dead letters are sent back', async () => {
  const cluster = await start();
  const page = await visit(cluster, '');
  await page.getByText('No mailbox has messages').waitFor();
  const mailbox = `a/${HOSTILE}`;
  await fill(cluster, mailbox);
  await call(cluster, 'Mailbox/Send', { messages: [{ message: { from: 'nl1.nl', to: 'de1.de' } }] });
  const cells = () => row(page, 'onerror').getByRole('cell').allTextContents();
  const age = expect.stringMatching(/^[\d.]+ (ms|s|min)$/);
  const rate = expect.stringMatching(/^[\d.]+$/);
  await eventually(cells).toEqual([mailbox, '7', '4', '2', '1', '0', '▲ 3', '0', age, '1', rate, '0', '0']);
  await page.getByText('In 2 mailboxes').waitFor();
  await picture(page, 'mailboxes');
  await expectSound(page);
  await page.getByLabel('Name begins with').fill('a/');
  await page.keyboard.press('Enter');
  await row(page, 'de1.de').waitFor({ state: 'detached' });

  await page.getByRole('link', { name: mailbox }).click();
  await page.getByText('500 messages, then it refuses senders').waitFor();
  await page.getByText('after 5 deliveries').waitFor();
  await eventually(() => row(page, 'm1').getByText(HOSTILE).count()).toBe(2);
  await picture(page, 'mailbox');
  await expectSound(page);
  const untouched = { ready: '4', claimed: '2', delayed: '1', deadLetters: '3' };
  expect((await call(cluster, 'Mailbox/Show', { mailbox })).status).toMatchObject(untouched);

  const send = async (within, name) => {
    await within.getByRole('button', { name }).click();
    await page.getByRole('dialog').getByRole('button', { name }).click();
  };
  await send(row(page, 'm1'), 'Send back');
  await eventually(() => page.locator('tbody td:first-child code').allTextContents()).toEqual(['m0', 'm2']);
  await send(page, 'Send all back');
  await page.getByText('There are no dead letters').waitFor();
  expect((await call(cluster, 'Mailbox/Show', { mailbox })).status).toMatchObject({ depth: '10', ready: '7' });
  expect(await page.title()).not.toBe('owned');
});

test('envelopes, subscriptions and what is blocked or missed are shown, and a mailbox is purged', async () => {
  const cluster = await start();
  const mailbox = HOSTILE;
  const subject = 'orders.<img/src=x';
  const send = (...mail) => call(cluster, 'Mailbox/Commit', { mail });
  const keyed = (envelope) => ({ message: { from: 'shop', to: mailbox }, envelope: { orderingKey: 'k', ...envelope } });
  const envelope = { headers: { [HOSTILE]: HOSTILE }, destination: HOSTILE, replyTo: 'replies', correlationId: 'c-17' };
  await send(keyed(envelope), keyed(), keyed(), keyed());
  const [{ message, token }] = (await call(cluster, 'Mailbox/Receive', { mailbox })).deliveries;
  await call(cluster, 'Mailbox/Nack', { mailbox, claims: [{ id: message.id, token }], deadLetter: true });
  await call(cluster, 'Mailbox/Subscribe', { subscription: { mailbox, subject, maxPending: 1 } });
  await send({ message: { from: 'shop' }, envelope: { subject } });

  const page = await visit(cluster, '');
  await eventually(() => card(page, 'All mailboxes').textContent()).toContain('Dropped0Expired0Missed1');
  await row(page, subject).getByRole('link', { name: mailbox }).click();
  await eventually(() => card(page, 'Messages').textContent()).toContain('Depth3Ready1Claimed0Delayed2Blocked2');
  expect(await card(page, 'Discarded').textContent()).toContain('Missed1');
  await eventually(() => row(page, subject).getByRole('cell').allTextContents()).toEqual([subject, 'durable', '1']);
  const facts = () => page.locator('.mailbox-envelope dd').allTextContents();
  await eventually(facts).toEqual(['shop', HOSTILE, '0 (limit 64)', 'replies', 'c-17', 'k', `${HOSTILE}: ${HOSTILE}`]);
  await picture(page, 'mailbox-envelope');
  await expectSound(page);

  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'Delete all' }).click();
  await dialog.getByRole('button', { name: 'Delete all' }).click();
  await page.getByText('There are no dead letters').waitFor();
  await page.getByRole('button', { name: 'Purge' }).click();
  await dialog.waitFor();
  await picture(page, 'mailbox-purge');
  expect((await call(cluster, 'Mailbox/Show', { mailbox })).status.depth).toBe('3');
  await dialog.getByRole('button', { name: 'Purge' }).click();
  await eventually(() => card(page, 'Messages').textContent()).toContain('Depth0');
});

test('an empty mailbox with activity is listed once, in its place, and counts do not depend on activity', async () => {
  const cluster = await start();
  const page = await visit(cluster, '');
  const names = Array.from({ length: 102 }, (_, index) => `box-${String(index).padStart(3, '0')}`);
  const consumed = ['box-050', 'box-101'];
  const messages = [...names, 'box-102'].map((to) => ({ message: { from: 'shop', to } }));
  await call(cluster, 'Mailbox/Send', { messages });
  for (const mailbox of consumed) {
    const receive = async () => {
      const [{ message, token }] = (await call(cluster, 'Mailbox/Receive', { mailbox })).deliveries;
      return { mailbox, claims: [{ id: message.id, token }] };
    };
    for (let delivery = 0; delivery < 10; delivery += 1) await call(cluster, 'Mailbox/Nack', await receive());
    await call(cluster, 'Mailbox/Ack', await receive());
  }
  const listed = () => page.locator('tbody td:first-child').allTextContents();
  await eventually(listed).toEqual(names.slice(0, 101));
  // The rates are polled separately, so they may be older than the list.
  const rate = async () => Number(await row(page, 'box-050').getByRole('cell').last().textContent());
  await eventually(rate).toBeGreaterThan(0);
  await page.getByRole('button', { name: 'Next' }).click();
  await eventually(listed).toEqual(['box-101', 'box-102']);
  await call(cluster, 'Mailbox/Send', { messages: [{ message: { from: 'shop', to: 'box-103' } }] });
  await eventually(listed).toEqual(['box-101', 'box-102', 'box-103']);
  await page.getByText('Page 2').waitFor();

  await page.route('**/ListActivity', (route) => route.abort());
  await page.getByText('Consumers and rates are not available').waitFor();
  const cells = await row(page, 'box-102').getByRole('cell').allTextContents();
  expect([cells[1], ...cells.slice(-4)]).toEqual(['1', '–', '–', '–', '–']);
});

test('a mailbox beyond the 1,000 whose activity is reported is not shown as idle', async () => {
  const cluster = await start();
  const names = Array.from({ length: 1_000 }, (_, index) => `busy-${index}`);
  await call(cluster, 'Mailbox/Send', { messages: ['a', 'z'].map((to) => ({ message: { from: 'shop', to } })) });
  while (names.length > 0) {
    await Promise.all(names.splice(0, 50).map((mailbox) => call(cluster, 'Mailbox/Receive', { mailbox })));
  }
  await call(cluster, 'Mailbox/Receive', { mailbox: 'z' });
  const page = await visit(cluster, '');
  const consumers = (place) => page.locator(`tbody tr:${place}-child td:nth-child(10)`).textContent();
  await eventually(() => consumers('first')).toBe('0');
  expect(await consumers('last')).toBe('–');
  await page.getByLabel('Name begins with').fill('z');
  await page.keyboard.press('Enter');
  await eventually(() => consumers('last')).toBe('1');
});

test('a read-only console shows dead letters and activity, and no way to change anything', async () => {
  const cluster = await start({ more: '[console]\nread_only = true' });
  await fill(cluster, 'de1.de');
  const page = await visit(cluster, '/de1.de');
  await row(page, 'm2').waitFor();
  await eventually(() => card(page, 'Activity').textContent()).toContain('Consumers1');
  expect(await page.getByRole('button', { name: /Send|Delete|Purge/ }).count()).toBe(0);
  expect(page.errors).toEqual([]);
});

/** Makes dead letters of all ready messages. */
async function rejectAll(cluster, mailbox, reason) {
  const { deliveries } = await call(cluster, 'Mailbox/Receive', { mailbox, maxMessages: 100 });
  const claims = deliveries.map(({ message, token }) => ({ id: message.id, token }));
  await call(cluster, 'Mailbox/Nack', { mailbox, claims, deadLetter: true, reason });
}

test('dead letters that are sent back and rejected again show their new reason', async () => {
  const cluster = await start();
  const mailbox = 'billing';
  await call(cluster, 'Mailbox/Send', { messages: [1, 2, 3].map(() => ({ message: { from: 'shop', to: mailbox } })) });
  await rejectAll(cluster, mailbox, 'no account');
  const page = await visit(cluster, '/billing');
  await eventually(() => row(page, 'no account').count()).toBe(3);
  // The consumer is faster than the page, which therefore never sees another count.
  let resolve;
  const rejected = new Promise((done) => (resolve = done));
  await page.route('**/meshstore.v1.Mailbox/Show', (route) => rejected.then(() => route.continue()));
  await page.route('**/meshstore.v1.Mailbox/Redrive', async (route) => {
    const response = await route.fetch();
    await rejectAll(cluster, mailbox, 'account is closed');
    resolve();
    await route.fulfill({ response });
  });
  await page.getByRole('button', { name: 'Send all back' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Send all back' }).click();
  await eventually(() => row(page, 'account is closed').count()).toBe(3);

  await call(cluster, 'Mailbox/Redrive', { mailbox });
  await rejectAll(cluster, mailbox, 'account is frozen');
  await eventually(() => row(page, 'account is frozen').count()).toBe(3);
});

test('a dead letter can be read in full, and its dialog says where it goes', async () => {
  const cluster = await start();
  const mailbox = 'billing';
  const content = btoa(JSON.stringify({ note: 'x'.repeat(200), last: 'the end' }));
  const mail = [
    { message: { id: 'keyed', from: 'shop', to: mailbox, content }, envelope: { orderingKey: 'customer-1' } },
    { message: { id: 'plain', from: 'shop', to: mailbox } },
  ];
  await call(cluster, 'Mailbox/Commit', { mail });
  await rejectAll(cluster, mailbox, 'KeyError: account\n  at charge (billing.py:17)');
  const page = await visit(cluster, '/billing', { viewport: { width: 1024, height: 1100 } });
  const reason = row(page, 'keyed').getByText('KeyError');
  expect((await reason.boundingBox()).width).toBeGreaterThan(220);
  expect(await reason.innerText()).toContain('account\n  at charge');
  await row(page, 'keyed').locator('summary').click();
  await row(page, 'keyed').getByText('"the end"').waitFor();
  const table = page.getByRole('group', { name: 'Dead letters' });
  expect(await table.evaluate(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)).toBe(0);
  await picture(page, 'mailbox-dead-letter');
  await expectSound(page);

  const dialog = page.getByRole('dialog');
  for (const [id, promise] of [
    ['keyed', 'goes to the end of the queue'],
    ['plain', 'returns to its old position'],
  ]) {
    await row(page, id).getByRole('button', { name: 'Send back' }).click();
    await dialog.getByText(promise).waitFor();
    await dialog.getByRole('button', { name: 'Send back' }).click();
    await row(page, id).waitFor({ state: 'detached' });
  }
  const { deliveries } = await call(cluster, 'Mailbox/Receive', { mailbox, maxMessages: 2 });
  expect(deliveries.map(({ message }) => message.id)).toEqual(['plain', 'keyed']);
});

test('subscriptions are filtered by name and by subject', async () => {
  const cluster = await start();
  const subscriptions = { audit: '>', billing: 'orders.*', 'billing-de': 'refunds.de', stock: 'orders.de.large' };
  for (const [mailbox, subject] of Object.entries(subscriptions)) {
    await call(cluster, 'Mailbox/Subscribe', { subscription: { mailbox, subject } });
  }
  const page = await visit(cluster, '?prefix=bill');
  const subscribers = () => page.getByRole('table', { name: 'Subscriptions' }).getByRole('link').allTextContents();
  await eventually(subscribers).toEqual(['billing', 'billing-de']);
  for (const [prefix, subject, expected] of [
    ['bill', 'refunds', ['billing-de']],
    ['', 'orders.fr', ['audit', 'billing']],
    ['', 'orders.de.large', ['audit', 'stock']],
  ]) {
    await page.getByLabel('Name begins with').fill(prefix);
    await page.getByLabel('Subject of subscriptions').fill(subject);
    await page.keyboard.press('Enter');
    await eventually(subscribers).toEqual(expected);
  }
  await picture(page, 'mailboxes-subscriptions');
});

test('a message is traced by its id', async () => {
  const cluster = await start();
  await fill(cluster, 'billing');
  const page = await visit(cluster, '?message=unknown');
  await page.getByText('It was acknowledged, deleted or never sent').waitFor();
  await page.getByLabel('Trace the message').fill('m1');
  await page.keyboard.press('Enter');
  const trace = page.getByRole('table', { name: 'Trace' });
  await trace.getByText('it is a dead letter').waitFor();
  expect(await trace.textContent()).toContain(HOSTILE);
  await expectSound(page);
  await picture(page, 'mailboxes-trace');
});
