// The Mesh page in a browser, against real nodes. The tests run in order: the first finds an empty store, and the later ones
// add meshes of their own.
// @module-tag second-tier

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, describe, beforeAll, expect, onTestFinished, test } from 'vitest';

import { outline } from '../src/pages/mesh/outline/make.js';
import { Cluster, HOSTILE, expectSound, launch, open, picture } from './support/browser.js';
import { apply as applyTo } from './support/engines.js';

const DATA = join(import.meta.dirname, '../../examples/data');
const GEANT = JSON.parse(readFileSync(join(DATA, 'geant.json'), 'utf8'));

const [cluster, browser] = await Promise.all([Cluster.start({ size: 3 }), launch()]);
afterAll(() => Promise.all([browser.close(), cluster.stop()]));

const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
const mesh = (...words) => cluster.command('mesh', ...words);
const panel = (page) => page.getByRole('region', { name: 'Details' });
const tab = (page, name) => page.getByRole('navigation', { name: 'Lists' }).getByRole('link', { name }).click();
const row = (page, text) => page.getByRole('row').filter({ hasText: text });
const station = (page, name) => page.locator('.mesh-node').filter({ hasText: `${name}:` });
const differences = (page) => panel(page).getByRole('list', { name: 'Differences' }).getByRole('listitem');
const texts = async (items) => (await items.allInnerTexts()).map((text) => text.replaceAll(/\s+/g, ' '));

async function visit(route) {
  const page = await open(browser, `${cluster.consoles[0]}/#/mesh${route}`);
  onTestFinished(() => page.context().close());
  return page;
}

async function call(method, request) {
  const address = cluster.addresses[(await cluster.leader()) - 1];
  const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  const response = await fetch(`http://${address}/meshstore.v1.${method}`, options);
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

const apply = (spec, ...words) => applyTo(cluster, spec, ...words);

async function saveRoutes(entries) {
  const changes = entries.map(([key, value]) => ({ saveRoute: { key, json: JSON.stringify(value) } }));
  while (changes.length > 0) await call('Mesh/Transact', { changes: changes.splice(0, 1_000) });
}

/** What the demo stores: for each pair of nodes the next hop of the shortest path. */
function geantRoutingTable() {
  return GEANT.nodes.flatMap((to) => {
    const best = new Map([[to.id, { length_km: 0, hops: 0 }]]);
    const edges = GEANT.edges.flatMap(({ source, target, dist }) => [
      [source, target, dist],
      [target, source, dist],
    ]);
    for (const [from, next, dist] of GEANT.nodes.flatMap(() => edges)) {
      const rest = best.get(next);
      if (!rest || best.get(from)?.length_km <= rest.length_km + dist) continue;
      best.set(from, { next_hop: GEANT.nodes[next].name, hops: rest.hops + 1, length_km: rest.length_km + dist });
    }
    return GEANT.nodes.filter((from) => from !== to).map(({ id, name }) => [`${name}/${to.name}`, best.get(id)]);
  });
}

/** Where each node is on the screen, by its name. */
function positions(page) {
  return page.locator('.mesh-node').evaluateAll((nodes) => {
    const positionOf = (node) => node.getAttribute('transform').slice(10, -1).split(',').map(Number);
    return Object.fromEntries(nodes.map((node) => [node.textContent.split(':')[0], positionOf(node)]));
  });
}

const named = (names) => names.map((name) => ({ name, ip_address: '192.0.2.1' }));

test('the outline of the land is the one that its script makes', () => {
  const stored = readFileSync(join(import.meta.dirname, '../src/pages/mesh/outline/outline.json'), 'utf8');
  expect(stored === outline()).toBe(true);
});

test('an empty store says how to make a mesh, and shows it as soon as it is there', async () => {
  const page = await visit('');
  await page.getByText('There is no mesh yet').waitFor();
  await expectSound(page);
  await mesh('seed', 'seed', 'first', '--address', '192.0.2.1', '--join', 'open');
  await station(page, 'first').waitFor();
  await mesh('delete', 'seed');
  await page.getByText('There is no mesh yet').waitFor();
  expect(page.errors.filter((text) => !text.includes('404'))).toEqual([]);
});

describe('GÉANT', () => {
  const file = readFileSync(join(DATA, 'geant-mesh.yaml'), 'utf8');
  const rerouted = file
    .replace(
      /- \{source: de1.de, target: gr1.gr.*/,
      '- {source: hu1.hu, target: gr1.gr, bidirectional: true, cost: 112}',
    )
    .replace('cost: 105}', 'cost: 250}');
  let first;
  beforeAll(async () => {
    first = await apply(file, '--author', 'demo', '--reason', 'the demo');
    await saveRoutes(geantRoutingTable());
  });

  test('is a map with costs, loads and regions, which keys move', async () => {
    const page = await visit('');
    await page.getByText('routing table’s 462 paths').waitFor();
    await page.getByRole('img', { name: '22 nodes and 36 routes' }).waitFor();
    const at = await positions(page);
    expect(at['pt1.pt'][0]).toBeLessThan(at['gr1.gr'][0]);
    expect(at['se1.se'][1]).toBeLessThan(at['it1.it'][1]);
    expect(await page.locator('.mesh-pointer').allTextContents()).toEqual(['← ny1.ny']);
    await picture(page, 'mesh-geant');
    await expectSound(page);

    await eventually(() => positions(page)).toEqual(at);
    const map = page.getByRole('group', { name: /^Map/ });
    await map.press('ArrowLeft');
    await eventually(async () => (await positions(page))['de1.de'][0]).toBeCloseTo(at['de1.de'][0] + 80, 0);
    const { x, y } = await map.boundingBox();
    await page.mouse.move(x + 60, y + 300);
    await page.mouse.down();
    await page.mouse.move(x + 60, y + 340);
    await page.mouse.up();
    await eventually(async () => (await positions(page))['de1.de'][1]).toBeCloseTo(at['de1.de'][1] + 40, 0);
    await map.press('0');
    await eventually(() => positions(page)).toEqual(at);
    await map.press('+');
    const width = (now) => now['at1.at'][0] - now['de1.de'][0];
    await eventually(async () => width(await positions(page)) / width(at)).toBeCloseTo(1.5, 1);
    await page.getByRole('button', { name: 'Show all nodes' }).click();
    await station(page, 'ny1.ny').click();
    await panel(page).getByText('192.0.2.16:8443').waitFor();

    // New York lies on nobody's way, so its two routes carry its own 2 × 21 paths.
    await tab(page, 'Routes');
    await page.getByRole('searchbox', { name: 'Search: Routes' }).fill('ny1');
    await page.getByText('2 of 36 shown').waitFor();
    const loads = await row(page, 'ny1.ny').locator('.mesh-load').allInnerTexts();
    expect(Number(loads[0]) + Number(loads[1])).toBe(42);
    await tab(page, 'Regions');
    await row(page, '40.67° N, 73.94° W').getByRole('link', { name: 'ny-15' }).press('Enter');
    await panel(page).getByRole('heading', { name: 'ny-15' }).waitFor();
    await expectSound(page);
  });

  test('shows who has applied which revision, and draws a path that follows the routing table', async () => {
    const page = await visit('/geant');
    await page.getByText('No node has reported yet').waitFor();
    const { meshes } = await call('Topology/ListMeshes', {});
    const { nodes } = await call('Topology/ShowTopology', { meshId: meshes[0].meshId });
    const reporting = nodes.filter(({ nodeName }) => nodeName !== 'il1.il');
    const revisionOf = (name) => (['gr1.gr', 'pt1.pt'].includes(name) ? '1' : first);
    await Promise.all(
      reporting.map(({ nodeId, nodeName }) =>
        call('Topology/ReportApplied', { nodeId, revision: revisionOf(nodeName) }),
      ),
    );
    await page.getByText(`19 of 22 nodes at revision ${first}`).waitFor();
    await row(page, 'gr1.gr').getByText('behind, at 1').waitFor();
    await row(page, 'il1.il').getByText('no report').waitFor();
    await picture(page, 'mesh-applied');

    await page.getByLabel('From', { exact: true }).selectOption({ label: 'pt1.pt' });
    await page.getByLabel('To', { exact: true }).selectOption({ label: 'pl1.pl' });
    await page.getByLabel('Found by').selectOption('table');
    await page.getByRole('button', { name: 'Draw' }).click();
    const hops = page.getByRole('list', { name: 'Hops' }).getByRole('link');
    await eventually(() => texts(hops)).toEqual(['pt1.pt', 'es1.es', 'fr1.fr', 'de1.de', 'cz1.cz', 'pl1.pl']);
    expect((await page.locator('.mesh-way .core').getAttribute('d')).match(/Q/g)).toHaveLength(5);
    await picture(page, 'mesh-path');
    await expectSound(page);
    await saveRoutes([['de1.de/pl1.pl', { next_hop: 'fr1.fr' }]]);
    await panel(page).getByText('It runs in a circle, back to fr1.fr.').waitFor();
    await saveRoutes([['de1.de/pl1.pl', { path: ['de1.de', 'se1.se', 'pl1.pl'] }]]);
    await eventually(() => texts(hops)).toEqual(['pt1.pt', 'es1.es', 'fr1.fr', 'de1.de', 'se1.se', 'pl1.pl']);
  });

  test('a change that waits counts down, is taken back or confirmed, and is then a step in the history', async () => {
    const page = await visit('/geant');
    const waiting = page.getByRole('region', { name: 'Waiting change' });
    const decide = async (name) => {
      await waiting.getByRole('button', { name }).click();
      await page.getByRole('dialog').getByLabel('Reason').fill('seen in the console');
      await page.getByRole('dialog').getByRole('button', { name }).click();
      await waiting.waitFor({ state: 'detached' });
    };
    const change = ['--author', 'ann', '--reason', 'Athens moves to Budapest', '--confirm-within', '30m'];
    const changed = [
      '− removed route de1.de ↔ gr1.gr',
      '~ changed route es1.es ↔ fr1.fr Cost from 105 to 250',
      '+ added route hu1.hu ↔ gr1.gr',
    ];
    await apply(rerouted, ...change);
    const left = await waiting.getByRole('timer').innerText();
    expect(left).toMatch(/^\d\d:\d\d$/);
    await eventually(() => waiting.getByRole('timer').innerText()).not.toBe(left);
    expect(await texts(differences(page))).toEqual(changed);
    await picture(page, 'mesh-waiting');
    await expectSound(page);
    await decide('Take back');
    expect(await mesh('diff', first)).not.toContain('route');
    const kept = await apply(rerouted, ...change);
    await decide('Confirm');
    expect(await mesh('history', '--last', '1')).toMatch(`(confirmation of revision ${kept})\n    seen in the console`);

    await mesh('evict', 'geant', 'ie1.ie', '--author', 'ben', '--reason', 'power is off');
    await page.getByRole('img', { name: '21 nodes and 34 routes' }).waitFor();
    await page.getByRole('button', { name: 'Earlier' }).click();
    await eventually(() => texts(differences(page))).toContain('− removed node ie1.ie');
    expect(await station(page, 'ie1.ie').getAttribute('class')).toContain('absent');
    const line = page.getByRole('slider', { name: 'History' });
    await line.press('ArrowLeft');
    await panel(page).getByText(`confirmed revision ${kept}`).waitFor();
    await line.press('ArrowLeft');
    await eventually(() => texts(differences(page))).toEqual(changed);
    await page.getByRole('img', { name: '22 nodes and 36 routes' }).waitFor();
    await picture(page, 'mesh-history');
    await tab(page, 'History');
    await row(page, 'the demo').getByRole('link').click();
    await page.getByText(`As it was at revision ${first}`, { exact: true }).waitFor();
    await page.getByRole('link', { name: 'Changed since' }).click();
    await eventually(() => differences(page).count()).toBe(6);
    await expectSound(page);
    await line.press('End');
    await page.getByText('As it was').waitFor({ state: 'detached' });
    await line.locator('.unconfirmedTo').click();
    await panel(page).getByText('took back the unconfirmed change').waitFor();
    await page.getByRole('button', { name: 'Now' }).click();
    await page.getByRole('img', { name: '21 nodes and 34 routes' }).waitFor();
  });
});

test('nodes without coordinates stay put, and a change that nobody confirms goes away', async () => {
  const sites = ['north', 'south', 'west'];
  const nodes = sites.flatMap((region) =>
    named(['gate', 'a', 'b', 'c'].map((name) => `${region}-${name}`)).map((node) => ({ ...node, region })),
  );
  const routes = sites.flatMap((site, index) => [
    { source: `${site}-gate`, target: `${sites[(index + 1) % 3]}-gate`, bidirectional: true, cost: 40 },
    ...['a', 'b', 'c'].map((name) => ({ source: `${site}-${name}`, target: `${site}-gate`, cost: 5 })),
  ]);
  const spec = { mesh: { name: 'lab', allow_join: 'OPEN' }, regions: sites.map((name) => ({ name })), nodes, routes };
  await apply(spec);
  const page = await visit('/lab');
  const other = await visit('/lab');
  await station(page, 'west-c').waitFor();
  const before = await positions(page);
  expect(new Set(Object.values(before).map(String)).size).toBe(12);
  await eventually(() => positions(other)).toEqual(before);
  await mesh('join', 'lab', 'late', '--address', '192.0.2.2');
  await mesh('route', 'change', 'south-a', 'south-gate', '--status', 'disconnected');
  await mesh('change-node', 'south-a', '--status', 'unhealthy');
  await row(page, 'south-a').getByText('unhealthy').waitFor();
  expect(await positions(page)).toMatchObject(before);
  await picture(page, 'mesh-lab');
  await expectSound(page);

  await apply({ ...spec, routes: [] }, '--confirm-within', '1s');
  await tab(page, 'History');
  await row(page, 'took back the unconfirmed change').waitFor();
  await page.getByRole('img', { name: '13 nodes and 12 routes' }).waitFor();
  expect(await page.getByRole('timer').count()).toBe(0);
});

test('hostile names are text, and coordinates may come from the state of a node', async () => {
  const long = `a/${'W'.repeat(250)}`;
  const spec = {
    mesh: { name: HOSTILE, description: HOSTILE, allow_join: 'OPEN' },
    regions: [{ name: HOSTILE, location: HOSTILE }],
    nodes: named([HOSTILE, long, '__proto__']).map((node) => ({ ...node, region: HOSTILE })),
    routes: [{ source: HOSTILE, target: long, cost: 4_294_967_295 }],
  };
  await cluster.command('node-state', 'save', HOSTILE, '{"latitude": -33.9, "longitude": 151.2}');
  await cluster.command('node-state', 'save', long, '{"latitude": 37.8, "longitude": -122.4}');
  await cluster.command('route', 'save', `${HOSTILE}/${long}`, `{"next_hop": "${long}", "since": 9007199254740993}`);
  await apply(spec, '--author', HOSTILE, '--reason', HOSTILE, '--confirm-within', '1h');
  const page = await visit('/nowhere');
  await page.getByText('There is no mesh “nowhere”').waitFor();
  await page.getByRole('combobox', { name: 'Mesh' }).selectOption({ label: HOSTILE });
  await page.getByRole('heading', { level: 1, name: HOSTILE }).waitFor();
  await page.getByText('no coordinates').waitFor();
  await picture(page, 'mesh-hostile');
  await page.getByRole('button', { name: 'Confirm' }).click();
  await page.getByRole('dialog').waitFor();
  await expectSound(page);
  await page.getByRole('dialog').getByRole('button', { name: 'Confirm' }).click();
  // The page moves up when this goes, and a click at that moment would miss.
  await page.getByRole('region', { name: 'Waiting change' }).waitFor({ state: 'detached' });
  await tab(page, 'Routing table');
  await page.getByRole('searchbox', { name: 'Search: Routing table' }).fill('onerror');
  await page.getByRole('link', { name: `${HOSTILE}/${long}` }).click();
  await panel(page).getByText('9007199254740993').waitFor();
  await panel(page).getByText('4,294,967,295', { exact: true }).waitFor();
  await expectSound(page);
  expect(await page.title()).not.toBe('owned');
});

test('a large mesh and a large routing table say what they leave out', async () => {
  const names = Array.from({ length: 600 }, (_, index) => `n${index}`);
  const routes = names.flatMap((source, index) =>
    [1, 2, 24, 25].filter((step) => index + step < 600).map((step) => ({ source, target: `n${index + step}` })),
  );
  await apply({ mesh: { name: 'large', allow_join: 'OPEN' }, nodes: named(names), routes });
  await saveRoutes([
    ...Array.from({ length: 5_000 }, (_, index) => [`10.0.${index}`, {}]),
    ['n0/n50', { next_hop: 'n25' }],
    ['n25/n50', { next_hop: 'n50' }],
  ]);
  const page = await visit('/large?path=n0/n50');
  await page.getByText('2,000 of 2,348 routes are drawn').waitFor();
  await page.getByText('50 of 600 shown').waitFor();
  await eventually(() => texts(page.getByRole('list', { name: 'Hops' }).getByRole('link'))).toEqual([
    'n0',
    'n25',
    'n50',
  ]);
  await panel(page).getByRole('link', { name: 'Close' }).click();
  await page.getByText('Only its first 5,000 entries are counted').waitFor();
  await page.getByRole('button', { name: 'Show all nodes' }).click();
  // Nodes without a region are grouped with their neighbours, and none is left out.
  const grouped = async () =>
    (await page.locator('.mesh-bubble text').allTextContents()).reduce((sum, text) => sum + Number(text), 0);
  await eventually(async () => (await grouped()) + (await page.locator('.mesh-node').count())).toBe(600);
  expect(await grouped()).toBeGreaterThan(300);
  await picture(page, 'mesh-large');
  expect(page.errors).toEqual([]);
});

test('the history shows only what a change did, and is searched by the names that it touched', async () => {
  const regions = [{ name: 'alps' }, { name: 'coast' }];
  const [summit, harbour] = named(['summit', 'harbour']).map((node, index) => ({
    ...node,
    region: regions[index].name,
  }));
  const spec = { mesh: { name: 'trail', allow_join: 'OPEN' }, regions, nodes: [summit, harbour] };
  const page = await visit('/trail?list=history');
  const expectLastChange = async (...expected) => {
    const { revision } = (await call('Topology/History', { page: { limit: 1_000 } })).entries.at(-1);
    await page.getByRole('table', { name: 'History' }).getByRole('link', { name: revision, exact: true }).click();
    await panel(page)
      .getByRole('heading', { name: `Revision ${revision}` })
      .waitFor();
    expect(await texts(differences(page))).toEqual(expected);
  };
  await apply(spec);
  await apply({ ...spec, nodes: [summit] });
  await expectLastChange('− removed node harbour');
  await apply(spec);
  await expectLastChange('+ added node harbour');
  await apply({ ...spec, nodes: [summit] });
  await mesh('region', 'delete', 'coast');
  await expectLastChange('− removed region coast');

  await mesh('change', 'trail', '--join', 'key-required', '--join-key', 'first-secret');
  await expectLastChange('~ changed mesh trail Joining from open to key required The join key was changed');
  await mesh('change', 'trail', '--join-key', 'second-secret');
  await expectLastChange('~ changed mesh trail The join key was changed');
  await picture(page, 'mesh-join-key');
  expect(JSON.stringify(await call('Topology/History', {}))).not.toMatch(/secret|argon/);

  await mesh('join', 'trail', 'hut', '--address', '192.0.2.2', '--join-key', 'second-secret');
  await mesh('route', 'add', 'summit', 'hut');
  await page.getByRole('searchbox', { name: 'Search: History' }).fill('hut');
  await page.getByText('2 of 9 shown').waitFor();
});

test('a path lists the route that its total comes from', async () => {
  const routes = [
    { source: 'here', target: 'there', cost: 1, latency: 90 },
    { source: 'there', target: 'here', cost: 50, latency: 4, bidirectional: true },
  ];
  await apply({ mesh: { name: 'twins', allow_join: 'OPEN' }, nodes: named(['here', 'there']), routes });
  const page = await visit('/twins?from=here&to=there');
  const hop = () => page.getByRole('list', { name: 'Hops' }).locator('p').allTextContents();
  await eventually(hop).toEqual(['cost 1, 90 ms']);
  await page.getByLabel('Found by').selectOption('latency');
  await page.getByRole('button', { name: 'Draw' }).click();
  await eventually(() => panel(page).locator('.mesh-figures').textContent()).toContain('Latency, ms4');
  await eventually(hop).toEqual(['cost 50, 4 ms']);
});
