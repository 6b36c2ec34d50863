// The live map in a browser, against a real node: presence, links, shortest paths, groups, and changes that engines cannot apply.
// @module-tag second-tier

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, expect, onTestFinished, test } from 'vitest';

import { Cluster, HOSTILE, expectSound, launch, open, picture } from './support/browser.js';
import { Engines, apply, call } from './support/engines.js';

const DATA = join(import.meta.dirname, '../../examples/data');
const GEANT = JSON.parse(readFileSync(join(DATA, 'geant.json'), 'utf8'));

const [cluster, browser] = await Promise.all([Cluster.start(), launch()]);
afterAll(() => Promise.all([browser.close(), cluster.stop()]));

const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
const panel = (page) => page.getByRole('region', { name: 'Details' });
const station = (page, name) => page.locator('.mesh-node').filter({ hasText: `${name}:` });
const bubble = (page, name) => page.locator('.mesh-bubble').filter({ hasText: name });
const hops = (page) => page.getByRole('list', { name: 'Hops' }).getByRole('link').allInnerTexts();
const named = (names) => names.map((name) => ({ name, ip_address: '192.0.2.1' }));

async function visit(route, options) {
  const page = await open(browser, `${cluster.consoles[0]}/#/mesh/${route}`, options);
  onTestFinished(() => page.context().close());
  return page;
}

test('the map and a path follow engines that join, die, lose links and are drained', async () => {
  await apply(cluster, readFileSync(join(DATA, 'geant-mesh.yaml'), 'utf8'));
  const names = GEANT.nodes.map(({ name }) => name);
  const engines = new Engines(
    cluster,
    'geant',
    GEANT.edges.map(({ source, target }) => [names[source], names[target]]),
  );
  const page = await visit('geant');
  await station(page, 'pt1.pt').click();
  await panel(page).getByRole('heading', { name: 'pt1.pt' }).waitFor();
  await station(page, 'pl1.pl').click({ modifiers: ['Shift'] });
  const direct = ['pt1.pt', 'es1.es', 'fr1.fr', 'de1.de', 'cz1.cz', 'pl1.pl'];
  await eventually(() => hops(page)).toEqual(direct);
  await panel(page).getByText('Shortest path, as configured').waitFor();
  expect(await page.locator('.gone').count()).toBe(0);

  await engines.start(names);
  await eventually(() => page.locator('.mesh-line.up').count()).toBe(36);
  await panel(page).getByText('Shortest path, live').waitFor();
  await eventually(() => hops(page)).toEqual(direct);

  const expectPathAvoids = async (name) => {
    const { paths } = await call(cluster, 'Presence/Paths', { from: 'pt1.pt', to: ['pl1.pl'] });
    expect(paths[0].nodes).not.toContain(name);
    await eventually(() => hops(page)).toEqual(paths[0].nodes);
    expect((await page.locator('.mesh-way .core').getAttribute('d')).match(/Q/g)).toHaveLength(
      paths[0].nodes.length - 1,
    );
  };
  await engines.kill('fr1.fr');
  await station(page, 'fr1.fr').locator('.left').waitFor();
  const french = GEANT.edges.filter(({ source, target }) => [names[source], names[target]].includes('fr1.fr'));
  expect(await page.locator('.mesh-line.gone').count()).toBe(french.length);
  await expectPathAvoids('fr1.fr');
  await picture(page, 'presence-path');

  await engines.report(
    'de1.de',
    { peer: 'cz1.cz', up: false },
    { peer: 'nl1.nl', up: true, latencyUs: 7_000, loss: 0.02 },
  );
  await page.locator('.mesh-line.down').filter({ hasText: 'cz1.cz ↔ de1.de' }).waitFor({ state: 'attached' });
  await cluster.command('mesh', 'change-node', 'cz1.cz', '--status', 'stopping');
  await station(page, 'cz1.cz').locator('.drained').waitFor();
  await expectPathAvoids('cz1.cz');
  await expectSound(page);
  await engines.kill('pl1.pl');
  await panel(page).getByText('Not present: pl1.pl.').waitFor();
  expect(await page.locator('.mesh-way').count()).toBe(0);

  await panel(page).getByRole('link', { name: 'Close' }).click();
  await panel(page).getByText('20 of 22 present').waitFor();
  await picture(page, 'presence-overview');
  await page.getByLabel('From', { exact: true }).selectOption({ label: 'de1.de' });
  await page.getByLabel('To', { exact: true }).selectOption({ label: 'lu1.lu' });
  await page.getByLabel('Found by').selectOption('latency');
  // The watch must start again by itself, and the form must keep what was chosen.
  await cluster.kill(1);
  await cluster.restart(1);
  await engines.start(['pl1.pl']);
  await panel(page).getByText('21 of 22 present').waitFor();
  // The page moves up when this goes, and a click at that moment would miss.
  await page.getByRole('alert').first().waitFor({ state: 'detached' });
  await page.getByRole('button', { name: 'Draw' }).click();
  await panel(page).getByRole('heading', { name: 'de1.de → lu1.lu' }).waitFor();
  await panel(page).getByText('Latency, ms').waitFor();

  await call(cluster, 'Presence/ReportRevision', { node: 'de1.de', revision: 1, failure: HOSTILE });
  await call(cluster, 'Mailbox/Send', { messages: [{ message: { from: 'nl1.nl', to: 'de1.de' } }] });
  await station(page, 'de1.de').locator('.apply-failed').click();
  await panel(page).getByText(HOSTILE).waitFor();
  const reports = page.getByRole('list', { name: 'Link reports' }).getByRole('listitem');
  expect(await reports.first().textContent()).toBe('cz1.cz✕ down');
  await reports.getByText('up, 7 ms, 2 % loss').waitFor();
  await eventually(() => page.locator('.mesh-mailbox').textContent()).toContain('Depth1Ready1');
  await picture(page, 'presence-node');
  await expectSound(page, { failedCalls: true });

  // Presence has no history, so the past shows none.
  await page.getByRole('button', { name: 'Earlier' }).click();
  await page.getByText('As it was at revision').waitFor();
  expect(await page.locator('.gone, .left').count()).toBe(0);
});

test('nodes with the same name in two meshes have their own mailbox, state, presence and paths', async () => {
  const arrive = (mesh, node, stateJson) => call(cluster, 'Presence/Join', { mesh, node, stateJson, ttlMs: 3_600_000 });
  for (const name of ['production', 'staging']) {
    const routes = [{ source: 'gateway', target: `${name}-db`, cost: 1 }];
    await apply(cluster, { mesh: { name, allow_join: 'OPEN' }, nodes: named(['gateway', `${name}-db`]), routes });
  }
  await arrive('production', 'gateway', '{"latitude": 52, "longitude": 5}');
  await arrive('staging', 'staging-db');
  const messages = ['gateway', 'staging/gateway', 'staging/gateway'].map((to) => ({ message: { from: 'shop', to } }));
  await call(cluster, 'Mailbox/Send', { messages });

  const page = await visit('production?node=gateway');
  const hasLand = async () => (await page.locator('.mesh-land .coasts[d]').count()) > 0;
  await eventually(() => page.locator('.mesh-mailbox').textContent()).toContain('Depth1');
  await eventually(hasLand).toBe(true);

  await page.goto(`${cluster.consoles[0]}/#/mesh/staging?node=gateway`);
  await eventually(() => page.locator('.mesh-mailbox').textContent()).toContain('Depth2');
  await station(page, 'gateway').locator('.never-joined').waitFor();
  expect(await hasLand()).toBe(false);
  await arrive('staging', 'staging/gateway', '{"latitude": 48, "longitude": 2}');
  await station(page, 'gateway').locator('.never-joined').waitFor({ state: 'detached' });
  await page.reload();
  await eventually(hasLand).toBe(true);
  await picture(page, 'qualified-address');
  await panel(page).getByRole('link', { name: 'Mailbox staging/gateway' }).click();
  await page.getByRole('heading', { name: 'Mailbox staging/gateway', level: 1 }).waitFor();

  await call(cluster, 'Presence/ReportLinks', { node: 'staging/gateway', links: [{ peer: 'staging-db', up: true }] });
  await page.goto(`${cluster.consoles[0]}/#/mesh/staging?from=gateway&to=staging-db`);
  await eventually(() => hops(page)).toEqual(['gateway', 'staging-db']);
});

/** A mesh of 20 regions with 30 nodes each: a tree in each region, and a ring of the regions with chords. */
function largeMesh(name, hasCoordinates) {
  const sites = GEANT.nodes.filter((node) => !['ny1.ny', 'il1.il'].includes(node.name));
  const regions = sites.map(({ name: site, pos: [longitude, latitude] }) => ({
    name: `${name}-${site.slice(0, 2)}`,
    ...(hasCoordinates && { longitude, latitude }),
  }));
  const nodes = regions.flatMap(({ name: region }) =>
    named(Array.from({ length: 30 }, (_, index) => `${region}-${index}`)).map((node) => ({ ...node, region })),
  );
  const pairs = regions.flatMap(({ name: region }, index) => [
    ...Array.from({ length: 29 }, (_, number) => [`${region}-${number + 1}`, `${region}-${Math.floor(number / 4)}`]),
    ...[1, 5].map((step) => [`${region}-0`, `${regions[(index + step) % 20].name}-0`]),
  ]);
  const routes = pairs.map(([source, target]) => ({ source, target, bidirectional: true, cost: 10 }));
  return { spec: { mesh: { name, allow_join: 'OPEN' }, regions, nodes, routes }, pairs };
}

test('600 nodes are grouped by region, with counts, and open on click and on zoom', async () => {
  const { spec, pairs } = largeMesh('eu', true);
  await apply(cluster, spec);
  const page = await visit('eu');
  await eventually(() => bubble(page, 'eu-pt').locator('text').textContent()).toBe('30');
  const engines = new Engines(cluster, 'eu', pairs);
  await engines.start(spec.nodes.filter(({ region }) => region !== 'eu-ie').map(({ name }) => name));
  await Promise.all(['eu-gr-3', 'eu-gr-7', 'eu-gr-20'].map((name) => engines.kill(name)));
  await eventually(() => bubble(page, 'eu-gr').locator('text').textContent()).toBe('27/30');
  expect(await bubble(page, 'eu-ie').locator('text').textContent()).toBe('0/30');
  const counts = (await page.locator('.mesh-bubble text').allTextContents()).map((text) => text.split('/').map(Number));
  expect([0, 1].map((part) => counts.reduce((sum, each) => sum + each[part], 0))).toEqual([567, 600]);
  expect(await page.locator('.mesh-name.group').allTextContents()).toEqual(expect.arrayContaining(['eu-gr', 'eu-pt']));
  expect(await page.locator('.mesh-node').count()).toBe(0);
  const messages = ['eu-gr-3', 'eu-gr-4'].map((to) => ({ message: { from: 'shop', to } }));
  await call(cluster, 'Mailbox/Send', { messages });
  await eventually(() => page.locator('.mesh-tag').allTextContents()).toEqual(['2']);
  await picture(page, 'groups');
  await expectSound(page);

  await bubble(page, 'eu-gr').click();
  await panel(page).getByText('27 of 30').waitFor();
  await station(page, 'eu-gr-7').locator('.left').waitFor();
  expect(await page.locator('.mesh-node').count()).toBe(30);
  await picture(page, 'groups-open');
  const map = page.getByRole('group', { name: /^Map/ });
  for (const key of '---') await map.press(key);
  await bubble(page, 'eu-gr').waitFor();
  for (const key of '+++') await map.press(key);
  await station(page, 'eu-gr-7').waitFor();

  await page.goto(`${cluster.consoles[0]}/#/mesh/eu?from=eu-pt-29&to=eu-se-12`);
  await eventually(async () => (await hops(page)).at(-1)).toBe('eu-se-12');
  await bubble(page, 'eu-se').locator('.lit').waitFor();
  await picture(page, 'groups-path');
  expect(page.errors).toEqual([]);
});

test('regions without coordinates are groups of their own, too', async () => {
  await apply(cluster, largeMesh('lab', false).spec);
  const page = await visit('lab');
  await eventually(() => page.locator('.mesh-bubble').count()).toBeGreaterThan(15);
  await picture(page, 'groups-unplaced');
  await page.getByRole('row').getByRole('link', { name: 'lab-at-12', exact: true }).click();
  await station(page, 'lab-at-12').locator('.lit').waitFor();
});

test('only a group with a failed node is red', async () => {
  const regions = ['dawn', 'noon', 'dusk'].map((name, index) => ({ name, latitude: 45, longitude: 25 * index }));
  const nodes = regions.flatMap(({ name: region }) =>
    named(Array.from({ length: 50 }, (_, index) => `${region}-${index}`)).map((node) => ({ ...node, region })),
  );
  await apply(cluster, { mesh: { name: 'day', allow_join: 'OPEN' }, regions, nodes });
  const engines = new Engines(cluster, 'day', []);
  await engines.start(['noon-0', 'noon-1']);
  await engines.fail('dusk-7');
  const page = await visit('day');
  const ring = (name) =>
    bubble(page, name)
      .locator('.disc')
      .evaluate((disc) => getComputedStyle(disc).stroke);
  const isRed = async (name) => {
    const [red, green] = (await ring(name)).match(/\d+/g).map(Number);
    return red > 2 * green;
  };
  await eventually(() => Promise.all(['dawn', 'noon', 'dusk'].map(isRed))).toEqual([false, false, true]);
  await engines.fail('noon-9');
  await eventually(() => isRed('noon')).toBe(true);
  await picture(page, 'groups-failed');
});

test('a failed node has its name on a phone, where most others have none', async () => {
  const file = readFileSync(join(DATA, 'geant-mesh.yaml'), 'utf8');
  await apply(cluster, file.replace('name: geant', 'name: phone').replaceAll(/\b([a-z]{2}1\.[a-z]{2})\b/g, 'p-$1'));
  const names = GEANT.nodes.map(({ name }) => `p-${name}`);
  const failing = ['p-be1.be', 'p-lu1.lu', 'p-sk1.sk'];
  const engines = new Engines(cluster, 'phone', []);
  await engines.start(names.filter((name) => !failing.includes(name)));
  for (const name of failing) await engines.fail(name);
  const page = await visit('phone', { viewport: { width: 360, height: 740 } });
  await eventually(() => page.locator('.mesh-node .mesh-dot.failed').count()).toBe(3);
  const labels = await page.locator('.mesh-name').allTextContents();
  expect(labels).toEqual(expect.arrayContaining(failing));
  expect(labels.length).toBeLessThan(names.length);
  await picture(page, 'presence-failed');
});

test('each mesh has its own waiting change, and one that an engine could not apply is confirmed only on purpose', async () => {
  const spec = (name, cost) => ({
    mesh: { name, allow_join: 'OPEN' },
    nodes: named([`${name}-a`, `${name}-b`]),
    routes: [{ source: `${name}-a`, target: `${name}-b`, cost }],
  });
  const costOf = async (meshName) => (await call(cluster, 'Presence/ShowGraph', { meshName })).routes[0].cost;
  for (const name of ['left', 'right', 'third']) await apply(cluster, spec(name, 1));
  const left = await apply(cluster, spec('left', 2), '--confirm-within', '1h');
  const right = await apply(cluster, spec('right', 3), '--confirm-within', '1h');
  await apply(cluster, spec('third', 4));
  await call(cluster, 'Presence/ReportRevision', { node: 'right-b', revision: right, failure: HOSTILE });
  const page = await visit('left');
  const waiting = (revision) => page.getByRole('region', { name: `Waiting change ${revision}` });
  const dialog = page.getByRole('dialog');
  await waiting(right).getByText('1 engine could not apply it').waitFor();
  await panel(page).getByText('What waits to be confirmed').waitFor();
  expect(await waiting(left).textContent()).not.toContain('could not apply');

  await waiting(left).getByRole('button', { name: 'Take back' }).click();
  await eventually(() => dialog.getByRole('listitem').count()).toBe(1);
  await dialog.getByRole('button', { name: 'Take back' }).click();
  await waiting(left).waitFor({ state: 'detached' });
  expect(await Promise.all(['left', 'right', 'third'].map(costOf))).toEqual([1, 3, 4]);

  await waiting(right).getByRole('button', { name: 'Confirm' }).click();
  await dialog.getByText(`right-b: ${HOSTILE}`).waitFor();
  await picture(page, 'waiting-failure');
  await expectSound(page);
  expect(await dialog.locator('form').evaluate((form) => form.checkValidity())).toBe(false);
  await dialog.getByLabel('Confirm despite the failures').check();
  await dialog.getByRole('button', { name: 'Confirm' }).click();
  await waiting(right).waitFor({ state: 'detached' });
  expect(await cluster.command('mesh', 'history', '--last', '1')).toContain(`confirmation of revision ${right}`);
});
