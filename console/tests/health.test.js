// The observed health of a mesh in a browser, against a real node: absent nodes, backlogs, services and damped links.
// @module-tag second-tier

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { Cluster, HOSTILE, expectSound, launch, open, picture, start } from './support/browser.js';
import { Engines, apply, call } from './support/engines.js';

const DATA = join(import.meta.dirname, '../../examples/data');
const GEANT = JSON.parse(readFileSync(join(DATA, 'geant.json'), 'utf8'));
const TIME = /\d{4}-\d\d-\d\d \d\d:\d\d:\d\d/;

const [cluster, browser] = await Promise.all([Cluster.start(), launch()]);
afterAll(() => Promise.all([browser.close(), cluster.stop()]));

const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
const panel = (page) => page.getByRole('region', { name: 'Details' });
const station = (page, name) => page.locator('.mesh-node').filter({ hasText: `${name}:` });
const row = (page, name) => page.getByRole('row').filter({ has: page.getByRole('link', { name, exact: true }) });
const tab = (page, name) => page.getByRole('navigation', { name: 'Lists' }).getByRole('link', { name }).click();
const health = (page) => page.getByRole('status', { name: 'Observed health' });
const expectHealth = (page, text) => eventually(() => health(page).textContent()).toBe(text);
const items = (page, name) => panel(page).getByRole('list', { name }).getByRole('listitem').allTextContents();

async function visit(path, { on = cluster, token } = {}) {
  const page = await open(browser, `${on.consoles[0]}/#/mesh/${path}`, { token });
  onTestFinished(() => page.context().close());
  return page;
}

/** A mesh in which each node has a route to the next. */
function chain(name, names) {
  const nodes = names.map((node) => ({ name: node, ip_address: '192.0.2.1' }));
  const routes = names.slice(1).map((target, index) => ({ source: names[index], target, bidirectional: true }));
  return { mesh: { name, allow_join: 'OPEN' }, nodes, routes };
}

function send(to, count, envelope) {
  const mail = Array.from({ length: count }, () => ({ message: { from: 'shop', to }, envelope }));
  return call(cluster, 'Mailbox/Commit', { mail });
}

/** Gives a node mail for a destination, and routes it as its engine would. */
async function route(node, destination, count) {
  await send(node, count, { destination });
  await call(cluster, 'Mailbox/Route', { mailbox: node, includeReady: true });
}

// These tests run in order, and each adds to the trouble.
describe('GÉANT', () => {
  const names = GEANT.nodes.map(({ name }) => name);
  const pairs = GEANT.edges.map(({ source, target }) => [names[source], names[target]]);
  const engines = new Engines(cluster, 'geant', pairs);
  let page;
  beforeAll(async () => {
    await apply(cluster, readFileSync(join(DATA, 'geant-mesh.yaml'), 'utf8'));
    page = await open(browser, `${cluster.consoles[0]}/#/mesh/geant`);
    return () => page.context().close();
  });

  test('is idle without engines, whatever is configured, and healthy once all have joined', async () => {
    await expectHealth(page, 'idle');
    await page.getByText('configured as healthy', { exact: true }).waitFor();
    await page.getByText('As configured', { exact: true }).waitFor();
    expect(await page.locator('main .badge.good').count()).toBe(0);
    await picture(page, 'health-idle');

    await engines.start(names.filter((name) => name !== 'ie1.ie'));
    await expectHealth(page, '▲ degraded');
    await station(page, 'ie1.ie').locator('.never-joined').waitFor();
    await picture(page, 'health-never-joined');
    await engines.start(['ie1.ie']);
    await expectHealth(page, '✓ healthy');
    await picture(page, 'health-healthy');
  });

  test('shows its services', async () => {
    const billing = { name: 'billing', port: 8443, tags: ['v2', HOSTILE], ready: true };
    await engines.advertise('de1.de', billing, { name: 'search', ready: true });
    await engines.advertise('es1.es', { ...billing, tags: [], ready: false });
    await engines.advertise('se1.se', { name: 'mailer', port: 25, ready: true });
    await eventually(() => items(page, 'Services')).toEqual([
      'billing▲ 1 of 2 ready',
      'mailer✓ 1 of 1 ready',
      'search✓ 1 of 1 ready',
    ]);
    expect(await page.locator('.mesh-name.services').allTextContents()).toContain('mailer');
    await picture(page, 'health-services');
    await tab(page, 'Services');
    await row(page, 'de1.de')
      .filter({ hasText: `192.0.2.5:8443v2, ${HOSTILE}` })
      .waitFor();
    await row(page, 'de1.de').getByText('by mail only').waitFor();
    await station(page, 'es1.es').click();
    await eventually(() => items(page, 'Services')).toEqual(['billing:8443 ▲ not ready']);
    await expectSound(page);
    await panel(page).getByRole('link', { name: 'Close' }).click();
    await tab(page, 'Nodes');
  });

  test('shows who has failed or left, and since when, after a reload', async () => {
    await engines.fail('fr1.fr');
    await engines.kill('se1.se');
    await station(page, 'fr1.fr').locator('.failed').waitFor();
    await page.reload();
    await expectHealth(page, '▲ degraded');
    await station(page, 'fr1.fr').locator('.failed').waitFor();
    await station(page, 'se1.se').locator('.left').waitFor();
    const { nodes } = await call(cluster, 'Presence/ShowHealth', { meshName: 'geant' });
    const leftAt = new Date(Number(nodes.find(({ nodeName }) => nodeName === 'se1.se').sinceMs));
    const since = leftAt.toLocaleString('sv', { timeZone: 'UTC' });
    expect(await items(page, 'Absent nodes')).toEqual([
      expect.stringMatching(/^fr1.fr✕ failed\d/),
      expect.stringMatching(/^se1.seleft\d/),
    ]);
    await row(page, 'se1.se').getByText(since).waitFor();
    expect((await items(page, 'Services')).join()).not.toContain('mailer');
    await picture(page, 'health-degraded');
  });

  test('shows waiting mail, parked mail and dead letters', async () => {
    await send('fr1.fr', 1_000);
    await send('fr1.fr', 200);
    await route('de1.de', 'se1.se', 3);
    await route('de1.de', 'nowhere', 1);
    await send('de1.de', 2);
    await eventually(() => items(page, 'Backlogs')).toEqual([
      'fr1.fr1,200 waiting',
      'de1.de2 waiting▲ 3 parked✕ 1 dead',
    ]);
    expect(await page.locator('.mesh-tag text').allTextContents()).toEqual(['1.2K', '2', '3', '1']);
    await picture(page, 'health-backlog');
    await expectSound(page);
    await station(page, 'de1.de').click();
    await eventually(() => page.locator('.mesh-mailbox').textContent()).toContain('Parked3');
    expect(await items(page, 'Link reports')).toContain('fr1.frpeer is absent');
    await picture(page, 'health-node');
    await panel(page).getByRole('link', { name: 'Close' }).click();
  });

  test('warns of a routing table path to an absent node', async () => {
    await cluster.command('route', 'save', 'de1.de/fr1.fr', '{"next_hop": "fr1.fr"}');
    await tab(page, 'Routing table');
    await page.getByRole('link', { name: 'de1.de/fr1.fr' }).click();
    await panel(page).getByText('The path uses a link that does not work').waitFor();
    await panel(page).getByRole('link', { name: 'Close' }).click();
    await tab(page, 'Nodes');
  });

  test('is split when a node is cut off, but not in the past', async () => {
    await engines.report('pt1.pt', { peer: 'es1.es', up: false }, { peer: 'uk1.uk', up: false });
    await expectHealth(page, '✕ split');
    await panel(page).getByText('20 of 22 present, in 2 partitions').waitFor();
    await picture(page, 'health-split');

    await page.getByRole('button', { name: 'Earlier' }).click();
    await page.getByText('As it was at revision').waitFor();
    expect(await health(page).count()).toBe(0);
    expect(await page.locator('.failed, .left, .gone, .down, .mesh-backlog, .services').count()).toBe(0);
    expect(await page.getByRole('columnheader', { name: /Engine|Since|Backlog/ }).count()).toBe(0);
    await picture(page, 'health-past');
    await page.getByRole('button', { name: 'Now' }).click();
  });

  test('is down when all engines have failed, and draws no link as working', async () => {
    await Promise.all(names.map((name) => engines.fail(name)));
    await expectHealth(page, '✕ down');
    await page.reload();
    await panel(page).getByText('0 of 22 present').waitFor();
    await expectHealth(page, '✕ down');
    expect(await page.locator('.mesh-node .failed').count()).toBe(21);
    expect(await page.locator('.mesh-pointer').allTextContents()).toEqual(['← ny1.ny: failed']);
    expect(await page.locator('.mesh-line.gone').count()).toBe(36);
    expect(await station(page, 'uk1.uk').textContent()).toMatch(TIME);
    await picture(page, 'health-down');
    await expectSound(page);
  });
});

test('a service shows its waiting mail, and why an instance is degraded', async () => {
  await apply(cluster, chain('shop', ['front', 'till']));
  const engines = new Engines(cluster, 'shop', [['front', 'till']]);
  await engines.start(['front']);
  const mail = Array.from({ length: 3 }, () => ({ message: { from: 'front' }, service: 'billing' }));
  await call(cluster, 'Mailbox/Commit', { mesh: 'shop', mail });
  const page = await visit('shop?list=services');
  await eventually(() => items(page, 'Services')).toEqual(['billing3 waiting✕ no instance']);
  await picture(page, 'health-service-without-instance');

  await engines.hang('till', 'billing');
  await eventually(() => items(page, 'Services')).toEqual(['billing3 waiting▲ 1 of 1 ready, 1 degraded']);
  await expectHealth(page, '▲ degraded');
  await row(page, 'till').getByText('its handlers are busy or hung').waitFor();
  expect(await page.locator('.mesh-name.degraded').allTextContents()).toEqual(['▲ billing']);
  await picture(page, 'health-service-degraded');
  await expectSound(page);
});

test('a link that flaps is shown as damped', async () => {
  await apply(cluster, chain('flaps', ['near', 'far']));
  const engines = new Engines(cluster, 'flaps', [['near', 'far']]);
  await engines.start(['near', 'far']);
  const page = await visit('flaps?node=near');
  // The damping ends by itself, so the link flaps until the page has shown it.
  const whileFlapping = (ask) =>
    eventually(async () => {
      for (const up of [false, true]) await engines.report('near', { peer: 'far', up });
      return ask();
    });
  const shown = async () => [await page.locator('.mesh-line.damped').count(), ...(await items(page, 'Link reports'))];
  await whileFlapping(shown).toEqual([1, 'far▲ damped']);
  await picture(page, 'health-damped');
});

test('a page that gets no health still shows presence and paths, and no mailbox of another mesh', async () => {
  await apply(cluster, chain('first', ['shared', 'unique']));
  await apply(cluster, chain('second', ['shared', 'own', 'other']));
  await new Engines(cluster, 'second', [['own', 'other']]).start(['own', 'other']);
  await send('own', 1);
  const page = await visit('second?from=own&to=other');
  // The node responds as it does to every method that it lacks.
  await page.route('**/ShowHealth', (request) => request.continue({ url: `${request.request().url()}Unknown` }));
  await page.reload();
  await page.getByText('Health, backlogs and services are not shown').waitFor();
  await expectHealth(page, 'health unknown');
  await page.getByRole('list', { name: 'Hops' }).getByRole('link', { name: 'own' }).click();
  await eventually(() => page.locator('.mesh-mailbox').textContent()).toContain('Depth1');
  await picture(page, 'health-unsupported');
  await station(page, 'shared').locator('.gone').click();
  await panel(page).getByRole('heading', { name: 'shared' }).waitFor();
  expect(await panel(page).getByRole('link', { name: 'Mailbox' }).count()).toBe(0);
  await expectSound(page, { failedCalls: true });
});

test('a user sees the backlogs of permitted mailboxes, and no health while the store is away', async () => {
  let token;
  const prepare = async (unstarted) => {
    token = (await unstarted.command('security', 'token', 'add', 'tls', '--service', 'shop')).trim();
  };
  const secure = await start({ tls: true, prepare });
  const access = ['--ca', 'tls/ca.crt', '--token-file', 'tls/admin.token'];
  await apply(secure, chain('guarded', ['open', 'closed']), ...access);
  await secure.command('policy', 'grant', 'service/shop', 'read', 'topology', ...access);
  await secure.command('policy', 'grant', 'service/shop', 'read', 'messages:open', ...access);
  for (const to of ['open', 'closed']) await secure.command('mailbox', 'send', '--from=a', '--to', to, 'hi', ...access);
  const page = await visit('guarded', { on: secure, token });
  await expectHealth(page, 'idle');
  await eventually(() => items(page, 'Backlogs')).toEqual(['open1 waiting']);
  await panel(page).getByText('The mail of 1 node is not shown').waitFor();
  await row(page, 'closed').getByText('not permitted').waitFor();
  await picture(page, 'health-guarded');
  await expectSound(page, { failedCalls: true });

  await secure.kill(1);
  await expectHealth(page, 'health unknown');
});
