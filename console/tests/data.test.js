// The Data page in a browser, against a cluster of three.
// @module-tag second-tier

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, expect, onTestFinished, test } from 'vitest';

import mongosh from '../../src/notation/mongosh/examples.json';
import filters from '../../tests/notations/filters.json';
import { DAY_MS, growsForEver, growth } from '../src/pages/data/analysis';
import { closeBrackets } from '../src/pages/data/completion';
import { Cluster, HOSTILE, expectSound, open, picture } from './support/browser.js';
import {
  browser,
  call,
  chooseFile,
  click,
  cluster,
  column,
  confirm,
  dialog,
  downloaded,
  edit,
  editor,
  eventually,
  fill,
  filter,
  find,
  meshstore,
  page,
  row,
  see,
  visit,
} from './support/data.js';

const CARS = JSON.parse(
  readFileSync(new URL('../../src/domain/documents/tests/data/cars.json', import.meta.url), 'utf8'),
);
const CONTRACT = join(import.meta.dirname, '../../examples/data/contracts/basic-four-dpo.odcs.yaml');
const ODD = String.raw`{"_id":"odd","big":9007199254740993,"price":1.10,"text":"\u00e9\/","list":[1,  2e3 ],"7":{"a":1,"a":2},"n":1}`;

afterAll(() => Promise.all([browser.close(), cluster.stop()]));

test('an empty store says how to fill it', async () => {
  for (const [route, text] of [
    ['namespaces/default', 'meshstore kv set KEY 1 -n default'],
    ['messages', 'There are no messages.'],
    ['state', 'There is no state yet.'],
    ['configuration', 'There is no configuration yet.'],
    ['sizes', 'There are no collections'],
    ['queries', 'There were no queries'],
    ['collections', 'meshstore broker declare shop.orders'],
  ]) {
    await visit(route);
    await see(text);
  }
  await expectSound(page);
  await picture(page, 'data-empty');
});

test('a collection shows its schema, and its documents page by page, sorted, and as JSON', async () => {
  const fields = { Name: { type: 'string', required: true }, Origin: { enum: ['USA', 'Europe', 'Japan'] } };
  const more = { Cylinders: { type: 'integer', minimum: 3 }, Year: { type: 'date' } };
  const schema = { fields: { ...fields, ...more }, checks: [{ name: 'it moves', that: 'Acceleration > 0' }] };
  const cars = CARS.map((car, index) => ({ _id: `car-${String(index + 1).padStart(3, '0')}`, ...car }));
  await fill(
    'garage.cars',
    cars,
    '--schema',
    JSON.stringify(schema),
    '--index=Origin',
    '--description=Cars of the 70s',
  );
  await visit('collections');
  await see('Cars of the 70s');
  await expectSound(page);
  await row('garage.cars').getByRole('link', { name: 'declared' }).click();
  await Promise.all([see('required', row('Name')), see('Acceleration > 0'), see('ready', row('Origin_1'))]);
  await expectSound(page);
  await picture(page, 'data-schema');
  await page.getByRole('link', { name: 'Documents' }).click();
  await Promise.all([see('406 documents'), see('chevrolet chevelle malibu', row('car-001'))]);
  await click('Next');
  await eventually(async () => (await column(1))[0]).toBe('car-051');
  await click('Weight_in_lbs');
  await eventually(async () => (await column(2))[0]).toBe('datsun 1200');
  await page.keyboard.press('Enter');
  await eventually(async () => (await column(2))[0]).toBe('pontiac safari (sw)');
  await picture(page, 'data-table');
  await find('{"Origin": "Japan", "Cylinders": 3}');
  await see('The index Origin_1 narrowed the search by 1 field. It read 79 documents to show 4, and sorted');
  await expectSound(page);
  await page.getByRole('link', { name: 'JSON' }).click();
  await see('"Name": "mazda rx-4",', page.getByRole('article').first());
  await expectSound(page);
  await picture(page, 'data-json');
});

test('a filter is completed with the keyboard alone, and reads documents only when asked to', async () => {
  await fill('garage.parts', CARS);
  const reads = [];
  const note = (request) => /Broker\/(Find|Count|Get|Distinct)/.test(request.url()) && reads.push(request.url());
  page.on('request', note);
  onTestFinished(() => page.off('request', note));
  await visit('collections/garage.parts');
  await see('50 documents on this page');
  const choose = async (typed, label) => {
    await page.keyboard.type(typed);
    await eventually(() => page.locator('[role=option] code').first().textContent()).toBe(label);
    await page.keyboard.press('ArrowDown');
    await page.getByRole('listbox').getByRole('option', { selected: true }).waitFor();
    await page.keyboard.press('Enter');
  };
  await filter.focus();
  await choose('ori', 'Origin');
  await choose('eu', '"Europe"');
  await choose(', "hors', 'Horsepower');
  await choose('gte', '$gte');
  await page.keyboard.type('120');
  expect(await filter.inputValue()).toBe('{"Origin": "Europe", "Horsepower": {"$gte": 120}}');
  await page.keyboard.press('Tab');
  await choose('-hor', 'Horsepower');
  await page.keyboard.press('Enter');
  await eventually(() => column(6)).toEqual(['133', '125', '120']);
  await see('No index was used: the node went through the documents one by one. It read 406 documents to show 3');
  expect(reads).toHaveLength(2);
  await filter.fill('{"Origin": {');
  await page.getByRole('option', { name: '$regex matches' }).waitFor();
  await picture(page, 'data-completion');
  await expectSound(page);
  await page.getByRole('option', { name: '$ne not equal' }).click();
  await page.getByRole('option', { name: 'USA' }).click();
  await page.keyboard.press('Enter');
  await click('Count all matches');
  await see('152 matches');
  await find('{"Name": {"$like": 1}}');
  await see('is not an operator');
});

test('filter, order and fields are typed as in mongosh, and a download has all matches', async () => {
  await fill('garage.stock', [...CARS, ...CARS, ...CARS]);
  await visit('collections/garage.stock');
  expect(JSON.parse(await downloaded('JSON'))).toHaveLength(1_218);
  await see('1,218 documents downloaded');
  await page.getByRole('combobox', { name: 'Sort by' }).fill('{Weight_in_lbs: -1}');
  await page.getByRole('combobox', { name: 'Fields' }).fill('{Name: 1, Acceleration: 1, _id: 0}');
  await find("{Name: /^FORD/i, Origin: 'USA'");
  await eventually(async () => (await column(2))[0]).toBe('ford country');
  expect(await page.getByRole('button', { name: 'Edit' }).count()).toBe(0);
  await page.getByLabel('Separator of downloads').selectOption(';');
  const lines = (await downloaded('CSV')).trim().split('\r\n');
  expect(lines.slice(0, 2)).toEqual(['Name;Acceleration', 'ford country;12,5']);
  expect(lines).toHaveLength(1 + 3 * CARS.filter(({ Name }) => Name.startsWith('ford')).length);
  await find('{Name: ford}');
  await see('invalid filter: line 1, column 8: ford is not a value');
  await page.getByRole('combobox', { name: 'Fields' }).fill('');
  await page.getByRole('combobox', { name: 'Sort by' }).fill('{Name: -1}');
  await find('');
  await page.locator('th[aria-sort=descending]').getByText('Name').waitFor();
  await page.getByRole('combobox', { name: 'Sort by' }).fill('{Name: 2}');
  await find('');
  await see('a sort order gives each field 1 or -1');
});

test('a complete filter gets no more brackets', () => {
  for (const [typed] of mongosh.values) expect(closeBrackets(typed)).toBe(typed.trim());
});

test('a telephone shows five documents on its first screen', async () => {
  await fill('garage.small', CARS.slice(0, 10));
  const size = page.viewportSize();
  onTestFinished(() => page.setViewportSize(size));
  await page.setViewportSize({ width: 360, height: 640 });
  await visit('collections/garage.small');
  const { y, height } = await page.locator('tbody tr').nth(4).boundingBox();
  expect(y + height + (await page.evaluate(() => scrollY))).toBeLessThan(640);
});

test('a pipeline shows its results, and downloads all of them', async () => {
  await fill('garage.sold', CARS);
  await visit('collections/garage.sold/aggregate');
  await click('Run');
  await eventually(() => column(2)).toEqual(['406']);
  const run = async (pipeline) => {
    await page.getByLabel('Pipeline').fill(pipeline);
    await page.keyboard.press('Control+Enter');
  };
  await run("[\n  {$group: {_id: {origin: '$Origin'}, cars: {$sum: 1}}},\n  {$sort: {cars: -1}},\n]");
  await eventually(() => column(1)).toEqual(['USA', 'Japan', 'Europe']);
  expect(await downloaded('CSV')).toBe('\uFEFF_id.origin,cars\r\nUSA,254\r\nJapan,79\r\nEurope,73\r\n');
  await expectSound(page);
  await picture(page, 'data-aggregate');
  await run('[{$project: {Name: 1}}]');
  await see('406 results. The table shows the first 200');
  expect(JSON.parse(await downloaded('JSON'))).toHaveLength(406);
  await run('[{$lookup: {}}]');
  await see('$lookup', page.getByRole('alert'));
});

test('a collection and a document are created, but not twice', async () => {
  await visit('collections');
  await click('New collection');
  await dialog.getByLabel('Name').fill('shop.notes');
  await confirm('Create');
  await click('New document');
  await editor.fill("{_id: 'n1', price: 1.10, at: ISODate('2026-01-31')}");
  await expectSound(page);
  await picture(page, 'data-new');
  await confirm('Create');
  await Promise.all([see('The document n1 was created.'), see('1.10', row('n1')), see('1 document ·')]);
  await click('New document');
  await editor.fill("{_id: 'n1'}");
  await click('Create', dialog);
  await see('exists already', dialog);
  await visit('collections');
  await click('New collection');
  await dialog.getByLabel('Name').fill('shop.notes');
  await click('Create', dialog);
  await see('exists already', dialog);
  expect(await meshstore('doc', 'find', 'shop.notes', '--raw')).toBe(
    '{"_id":"n1","price":1.10,"at":"2026-01-31T00:00:00.000Z"}',
  );
});

test.each([
  ['namespaces/default', 'kv'],
  ['state', 'state'],
  ['configuration', 'config'],
])('a new key in %s overwrites nothing', async (route, noun) => {
  await visit(route);
  const create = async (value) => {
    await click('New key');
    await dialog.getByLabel('Key').fill('greeting');
    await editor.fill(value);
    await click('Create', dialog);
  };
  await create('"hello"');
  await see('hello', row('greeting'));
  await create('"again"');
  await see('exists already', dialog);
  expect(await meshstore(noun, 'get', 'greeting')).toContain('"hello"');
});

test('in a new namespace, filters mean what they mean in MongoDB', async () => {
  await visit('namespaces');
  await click('New namespace');
  await dialog.getByLabel('Name').fill('visits');
  await confirm('Create');
  await see('There are no values yet.');
  await meshstore('kv', 'set', 'dated', '{"at": "2026-01-31T00:00:00.000Z"}', '-n', 'visits');
  await meshstore('kv', 'set', 'precise', '{"at": "2026-01-31T00:00:00.000000Z"}', '-n', 'visits');
  await meshstore('kv', 'set', 'undated', '{}', '-n', 'visits');
  await find("{at: {$ne: ISODate('2026-01-31')}}");
  await eventually(() => column(1)).toEqual(['undated']);
  await find("{at: {$gte: ISODate('2026-01-31'), $lte: ISODate('2026-01-31')}}");
  await eventually(() => column(1)).toEqual(['dated', 'precise']);
  await find('{at: /2026/}');
  await eventually(() => column(1)).toEqual(['dated', 'precise']);
});

test('a filter means the same in namespaces and collections', async () => {
  const values = Object.entries(filters.values);
  await fill(
    'shop.filters',
    values.map(([_id, value]) => ({ _id, ...value })),
  );
  for (const [key, value] of values) await meshstore('kv', 'set', key, JSON.stringify(value), '-n', 'filters');
  for (const route of ['namespaces/filters', 'collections/shop.filters']) {
    await visit(route);
    for (const { filter: typed, matches } of filters.cases) {
      await find(JSON.stringify(typed));
      await eventually(() => column(1)).toEqual(matches);
    }
  }
});

test('a table is previewed with the types of the schema, and imported once nothing is ambiguous', async () => {
  await fill('shop.prices', [], '--schema', '{"fields": {"since": {"type": "date"}}}');
  await visit('collections/shop.prices');
  await click('Import');
  await chooseFile('prices.xlsx', 'PK\x03\x04');
  await see('is a workbook', dialog);
  const table = 'Prices;;;;\r\n_id;item;price;since;shelf\r\n007;Café;1.234,50;01/02/2026;12\r\n';
  await chooseFile('prices.csv', Buffer.from(table, 'latin1'));
  await see('line 3 is not UTF-8: save the file as UTF-8, or name its encoding with “Encoding”', dialog);
  await dialog.getByLabel('Encoding').selectOption('windows-1252');
  await see('"01/02/2026" may have the day or the month first: set “Order of dates”', dialog);
  await dialog.getByLabel('Order of dates').selectOption('day-first');
  await dialog.getByText('Types of the columns').click();
  await dialog.getByLabel('shelf').selectOption('string');
  await Promise.all([see('"12"', dialog), see('line 2 is taken as the header', dialog)]);
  await expectSound(page);
  await picture(page, 'data-import');
  await confirm('Import');
  await Promise.all([see('1 of 1 document imported.'), see('Café', row('007'))]);
  expect(await meshstore('doc', 'find', 'shop.prices', '--raw')).toBe(
    '{"_id":"007","item":"Café","price":1234.50,"since":"2026-02-01","shelf":"12"}',
  );
});

test('an export gets new owners only on request', async () => {
  await fill('shop.diaries', [], '--schema', '{ownerField: _owner}');
  await visit('collections/shop.diaries');
  await click('Import');
  await chooseFile('diaries.json', '{"_id":"a"}\n{"_id":"b"}\n');
  await see('2 documents:', dialog);
  await click('Import', dialog);
  await see('their owners could change', dialog);
  expect(await meshstore('doc', 'count', 'shop.diaries')).toBe('0');
  await dialog.getByLabel('Import as new documents').check();
  await confirm('Import');
  await see('2 of 2 documents imported.');
});

test('an import stops at a refused document, and goes on from there', async () => {
  await fill('shop.tickets', [{ _id: '1100' }]);
  await visit('collections/shop.tickets');
  await click('Import');
  await chooseFile('tickets.json', Array.from({ length: 1_200 }, (_, index) => `{"_id":${index + 1}}\n`).join(''));
  await see('1,200 documents; the first 5', dialog);
  await see('line 1: the ID 1 is stored as text', dialog);
  await click('Import', dialog);
  await see('1,000 of 1,200 documents imported. Stopped at lines 1001 to 1200', dialog);
  await dialog.getByLabel('Skip documents').check();
  await confirm('Import');
  await Promise.all([see('1,199 of 1,200 documents imported.'), see(/^line 1100: .*exists already/)]);
  await expectSound(page, { failedCalls: true });
  expect(await meshstore('doc', 'count', 'shop.tickets')).toBe('1200');
});

/** Lets the node execute the `number`th call of a method from now on, and loses its response. */
async function loseResponse(method, number) {
  let calls = 0;
  const url = `**/meshstore.v1.${method}`;
  await page.route(url, async (route) => {
    calls += 1;
    if (calls !== number) return route.fallback();
    await route.fetch();
    return route.abort();
  });
  onTestFinished(() => page.unroute(url));
}

test.each([1, 2])('an import stores each row once, although the response to batch %i was lost', async (batch) => {
  const collection = `shop.lost${batch}`;
  await fill(collection, []);
  await visit(`collections/${collection}`);
  await loseResponse('Broker/Insert', batch);
  await click('Import');
  await chooseFile('rows.csv', `n,item\n${Array.from({ length: 2_500 }, (_, n) => `${n},tea\n`).join('')}`);
  await see('2,500 documents; the first 5', dialog);
  await click('Import', dialog);
  await see('Stopped at lines', dialog);
  if (batch === 1) {
    await confirm('Cancel');
    await click('Import');
    await see('rows.csv: 0 of 2,500 documents imported, and perhaps 1,000 more.', dialog);
    await expectSound(page, { failedCalls: true });
    await picture(page, 'data-import-stopped');
    await dialog.getByLabel('Skip documents').check();
  }
  await confirm('Import');
  await see('2,500 of 2,500 documents imported.');
  expect(await meshstore('doc', 'count', collection)).toBe('2500');
  expect((await meshstore('doc', 'distinct', collection, 'n')).split('\n')).toHaveLength(2_500);
});

test('totals, units and odd cells wait for a decision, and a later file keeps the stored types', async () => {
  await fill('shop.parcels', [...Array.from({ length: 30 }, () => ({ kg: 1 })), { zip: '01067', day: '2025-12-31' }]);
  await visit('collections/shop.parcels');
  await click('Import');
  await chooseFile('days.csv', 'day\n31.01.2026\n');
  await see('is not written like the stored dates', dialog);
  await chooseFile('parcels.csv', 'city,zip,kg\n,,kg\nBerlin,10115,2\nBonn,53111,n/a\nTotal,,2\n');
  await see('looks like a row of totals: set “Lines to skip” to 5', dialog);
  await dialog.getByLabel('Lines to skip').fill('five');
  await see('“Lines to skip” must be numbers', dialog);
  await dialog.getByLabel('Lines to skip').fill('5');
  await see('line 2, column "kg": "kg" would change the type of the field', dialog);
  await dialog.getByLabel('Lines to skip').fill('2, 5');
  await see('line 4, column "kg": "n/a"', dialog);
  await dialog.getByLabel('Cells without a value').fill('n/a');
  await see('2 documents:', dialog);
  await confirm('Import');
  expect(await meshstore('doc', 'find', 'shop.parcels', '{city: /^B/}', '{_id: 0}', '--raw')).toBe(
    '{"city":"Berlin","zip":"10115","kg":2}\n{"city":"Bonn","zip":"53111","kg":null}',
  );
});

test('a name with a dot, and a sum of text, are refused with the way forward', async () => {
  await fill('shop.gross', []);
  await visit('collections/shop.gross');
  await click('Import');
  await chooseFile('gross.csv', 'item,Price (incl. VAT)\ntea,4.5\npot,20\n');
  await see('2 documents:', dialog);
  await confirm('Import');
  await see('2 of 2 documents imported.');
  await find('{"Price (incl. VAT)": 20}');
  await see(String.raw`"Price (incl\\. VAT)" in JSON`, page.getByRole('alert'));
  expect(await page.getByText('documents imported').count()).toBe(0);
  await find(String.raw`{"Price (incl\\. VAT)": 20}`);
  await eventually(() => column(2)).toEqual(['pot']);
  await visit('collections/shop.gross/aggregate');
  const sum = async (field) => {
    await page.getByLabel('Pipeline').fill(JSON.stringify([{ $group: { _id: null, sum: { $sum: `$${field}` } } }]));
    await click('Run');
  };
  await sum('Price (incl. VAT)');
  await see('for a dot in a name', page.getByRole('alert'));
  await sum('item');
  await see('has no number to add', page.getByRole('alert'));
  await sum(String.raw`Price (incl\. VAT)`);
  await eventually(() => column(2)).toEqual(['24.5']);
});

test('a download has the columns of the imported table, and explains its apostrophes', async () => {
  await fill('shop.deliveries', []);
  await visit('collections/shop.deliveries');
  await click('Import');
  await chooseFile('deliveries.csv', '_id,note,spare,day,shelf\na,,,31.01.2026,007\nb,late,,01.02.2026,120\n');
  await see('the column "spare" is empty, so no document gets its field', dialog);
  await confirm('Import');
  expect(await downloaded('CSV')).toBe("\uFEFF_id,note,day,shelf\r\na,,31.01.2026,'007\r\nb,late,01.02.2026,'120\r\n");
  await see("begins with ', which Import removes again");
  await expectSound(page);
});

test('a file of 32 MiB is imported and downloaded, and a larger one is refused', async () => {
  await fill('shop.manuals', []);
  await visit('collections/shop.manuals?fields=_id');
  await click('Import');
  const rows = Array.from({ length: 512 }, (_, index) => `m${1_000 + index},${'x'.repeat(65_528)}\r\n`);
  const table = `_id,text\r\n${rows.join('')}`.slice(0, 32 << 20);
  await chooseFile('manuals.csv', `${table}x`);
  await see('The file has more than 32', dialog);
  await chooseFile('manuals.csv', table);
  await see('512 documents; the first 5', dialog);
  await confirm('Import');
  await see('512 of 512 documents imported.');
  await visit('collections/shop.manuals');
  expect((await downloaded('CSV')) === `\uFEFF${table}\r\n`).toBe(true);
}, 600_000);

test('documents that are too much for one transaction are imported in smaller parts', async () => {
  await fill('shop.padded', [], '--schema', JSON.stringify({ fields: { terms: { default: 'x'.repeat(45_000) } } }));
  await visit('collections/shop.padded?fields=item');
  await click('Import');
  await chooseFile('items.csv', `item\n${'tea\n'.repeat(100)}`);
  await see('100 documents; the first 5', dialog);
  await confirm('Import');
  // The browser logs the call that was refused.
  expect(page.errors).not.toEqual([]);
  expect(await meshstore('doc', 'count', 'shop.padded')).toBe('100');
});

test('an edit changes only what was touched', async () => {
  await fill('shop.odd', [ODD]);
  await visit('collections/shop.odd');
  await Promise.all([see('9007199254740993'), see('1.10')]);
  await edit('odd', '"n": 1', '"n": oops');
  await click('Save', dialog);
  await see('oops is not a value', dialog);
  await editor.fill((await editor.inputValue()).replace('oops', '2').replace('"big"', '"new": [],\n"big"'));
  await editor.press('Tab');
  expect(await page.evaluate(() => document.activeElement.textContent)).toBe('Cancel');
  await confirm('Save');
  const wanted = ODD.replace('"n":1', '"n":2').replace('"big"', '"new":[],"big"');
  expect(await meshstore('doc', 'get', 'shop.odd', 'odd', '--raw')).toBe(wanted);
  await see('[]', row('odd'));
  expect(await downloaded('JSON')).toBe(`[\n${wanted}\n]\n`);
});

test('an edit in the notation of mongosh keeps the escapes of other fields, and its row follows Fields', async () => {
  await fill('shop.spelled', [ODD]);
  await visit('collections/shop.spelled');
  await edit('odd', '"n": 1', "n: 'two'");
  await confirm('Save');
  expect(await meshstore('doc', 'get', 'shop.spelled', 'odd', '--raw')).toBe(ODD.replace('"n":1', '"n":"two"'));
  await see('two', row('odd'));
  await page.getByRole('combobox', { name: 'Fields' }).fill('price');
  await find('');
  await eventually(() => page.locator('thead th').allTextContents()).toEqual(['_id', 'price', 'Changed', 'Actions']);
});

test('Escape asks before it discards an edit', async () => {
  await fill('shop.drafts', [{ _id: 'd1', item: 'tea' }]);
  await visit('collections/shop.drafts');
  await edit('d1', 'tea', 'coffee');
  await editor.press('Escape');
  await editor.press('Escape');
  await see('Discard what you have typed?', dialog);
  expect(await editor.inputValue()).toContain('coffee');
  await expectSound(page);
  await picture(page, 'data-discard');
  await click('Discard', dialog);
  await dialog.waitFor({ state: 'detached' });
  await click('Edit', row('d1'));
  await editor.press('Escape');
  await dialog.waitFor({ state: 'detached' });
});

test('a change whose response was lost is not blamed on somebody else', async () => {
  await fill(
    'shop.unsure',
    ['u1', 'u2'].map((_id) => ({ _id, item: 'tea' })),
  );
  await visit('collections/shop.unsure');
  const attempt = async (method, verb) => {
    await loseResponse(method, 1);
    await click(verb, dialog);
    await see('may or may not have been applied', dialog);
  };
  await edit('u1', 'tea', 'coffee');
  await attempt('Broker/Replace', 'Save');
  await confirm('Save');
  await see('coffee', row('u1'));
  await edit('u2', 'tea', 'coffee');
  await attempt('Broker/Replace', 'Save');
  await editor.fill((await editor.inputValue()).replace('coffee', 'tea'));
  await click('Save', dialog);
  await see('perhaps by your earlier attempt', dialog);
  await confirm('Cancel');
  await click('Delete', row('u1'));
  await attempt('Broker/DeleteDocuments', 'Delete');
  await confirm('Delete');
  await see('Deleted', row('u1'));
  expect(await meshstore('doc', 'find', 'shop.unsure', '--raw')).toBe('{"_id":"u2","item":"coffee"}');
});

test('an edit and a deletion are refused if somebody else was faster', async () => {
  const order = { item: 'tea', amount: 1, price: 4.5, gift: false };
  await fill(
    'shop.orders',
    ['o1', 'o2', 'o3'].map((_id) => ({ _id, ...order })),
  );
  const stored = async (id) => JSON.parse(await meshstore('doc', 'get', 'shop.orders', id, '--raw'));
  await visit('collections/shop.orders');
  await edit('o1', 'tea', 'coffee');
  await meshstore('doc', 'update', 'shop.orders', '{}', '{"amount": 5}');
  await click('Save', dialog);
  await Promise.all([see('Somebody else changed this document first', dialog), see('"amount": 5', dialog)]);
  expect(await editor.inputValue()).toContain('coffee');
  expect(await stored('o1')).toMatchObject({ item: 'tea', amount: 5 });
  await expectSound(page, { failedCalls: true });
  await picture(page, 'data-conflict');
  await click('Drop my edit, and edit their version');
  await eventually(() => editor.inputValue()).toContain('"amount": 5');
  await editor.fill((await editor.inputValue()).replace('tea', 'coffee'));
  await confirm('Save');
  expect(await stored('o1')).toMatchObject({ item: 'coffee', amount: 5 });

  await click('Delete', row('o2'));
  await click('Delete', dialog);
  await see('Somebody else changed this document first', dialog);
  expect(await stored('o2')).toMatchObject({ amount: 5 });
  await click('Go on with their version');
  await confirm('Delete');
  await see('Deleted', row('o2').locator(':focus'));
  await meshstore('doc', 'delete', 'shop.orders', '{"_id": "o3"}');
  await click('Delete', row('o3'));
  await click('Delete', dialog);
  await see('Somebody else deleted this document first', dialog);
  await confirm('Cancel');
  await click('Refresh');
  await eventually(() => column(1)).toEqual(['o1']);
});

test('hostile text stays text, on the page and in a spreadsheet', async () => {
  const formulas = { '=name': '=1+1', b: ' @SUM(A1)', c: 'x;-1', d: -5, e: 'say "hi",\n+you', ['__proto__']: '12' };
  await fill('evil.things', [{ _id: HOSTILE, [HOSTILE]: HOSTILE, ...formulas }], '--description', HOSTILE);
  await visit('collections/evil.things');
  await see(HOSTILE, row(HOSTILE));
  const quoted = `"${HOSTILE.replaceAll('"', '""')}"`;
  expect(await downloaded('CSV')).toBe(
    `\uFEFF_id,${quoted.replace('.', '\\.')},'=name,b,c,d,e,__proto__\r\n` +
      `${quoted},${quoted},'=1+1,' @SUM(A1),"x;'-1",-5,"say ""hi"",\n'+you",'12\r\n`,
  );
  await filter.fill('img');
  await page.getByRole('option', { name: '<img src=x onerror=' }).waitFor();
  await expectSound(page);
  await filter.press('Escape');
  await edit(HOSTILE, '-5', '-6');
  await expectSound(page);
  await confirm('Save');
  await click('Delete', row(HOSTILE));
  await confirm('Delete');
  expect(await meshstore('doc', 'count', 'evil.things')).toBe('0');
  expect(await page.title()).not.toBe('owned');
});

test('values of a namespace are filtered, sorted, and edited with their layout and lease', async () => {
  const namespace = '<img src=x onerror=alert(1)>?#%';
  const ada = '{ "name": "Ada",\r\n\t"born": 1815, "x": 1.10 }';
  const lease = await meshstore('lease', 'grant', '1h');
  const sets = [
    { key: 'user:1', value: { json: ada }, lease },
    { key: 'user:2', value: { json: '{"name": "Alan", "born": 1912}' } },
    {
      key: 'user:3',
      value: { json: '{"name": "Grace", "born": 1906}' },
      ttlMs: 3_600_000,
      metadataJson: '{"by":"eve"}',
    },
    { key: 'logo', value: { data: 'AAEC' } },
    { key: 'long', value: { json: JSON.stringify('x'.repeat(900_000)) } },
  ];
  await call('Storage/SetMany', { namespace, sets });
  await visit('namespaces');
  await page.getByRole('link', { name: namespace }).click();
  await see('00 01 02', row('logo'));
  await expectSound(page);
  await picture(page, 'data-values');
  await page.getByRole('combobox', { name: 'Sort by' }).fill('-born');
  await find('{"$key": {"$startsWith": "user:"}, "$or": [{"born": {"$lt": 1900}}, {"name": "Alan"}]}');
  await eventually(() => column(1)).toEqual(['user:2', 'user:1']);
  await edit('user:1', 'Ada', 'Lovelace');
  await confirm('Save');
  const { entry } = await call('Storage/Get', { namespace, key: 'user:1' });
  expect([entry.value.json, entry.metadata.lease]).toEqual([ada.replace('Ada', 'Lovelace'), lease]);
  await edit('user:2', 'Alan', 'Turing');
  await meshstore('kv', 'set', 'user:2', '2', '-n', namespace);
  await click('Save', dialog);
  await see('Somebody else changed this value first', dialog);
  await confirm('Cancel');
  await click('Delete', row('user:1'));
  await confirm('Delete');
  expect((await call('Storage/Has', { namespace, key: 'user:1' })).exists).toBe(false);
  await find('{"name": "Grace"}');
  await edit('user:3', 'Grace', 'Hopper');
  await confirm('Save');
  const { entry: edited } = await call('Storage/Get', { namespace, key: 'user:3', includeMetadata: true });
  expect([JSON.parse(edited.value.json).name, edited.metadata.attributesJson]).toEqual(['Hopper', '{"by":"eve"}']);
  const { values } = await call('Storage/GetTimeToLive', { namespace, keys: ['user:3'] });
  expect(Number(values[0].remainingMs)).toBeGreaterThan(0);
  await find('{"born": {"$like": "1"}}');
  await see('is not an operator');
  await visit(`namespaces/${encodeURIComponent(namespace)}?view=json`);
  await click('Show all 900,002 characters');
  await see('Show less');
});

test('messages are found by sender and receiver', async () => {
  for (const [id, from, to, text] of [
    ['m1', 'paris', 'geneva', 'link is up'],
    ['m2', 'paris', HOSTILE, HOSTILE],
    ['m3', 'milan', 'geneva', 'load 0.82'],
  ]) {
    await call('Mesh/StoreMessage', { message: { id, from, to, content: btoa(text), timestamp: '9007199254740993' } });
  }
  await visit('messages');
  await see('9007199254740993', row('link is up'));
  await expectSound(page);
  await picture(page, 'data-messages');
  await row('m1').getByRole('link', { name: 'paris' }).click();
  await eventually(() => column(1)).toEqual(['m1', 'm2']);
  await page.getByLabel('Receiver').fill('geneva');
  await click('Find');
  await eventually(() => column(1)).toEqual(['m1']);
  expect(await downloaded('JSON')).toContain('"to":"geneva","timestamp":9007199254740993,"content":"link is up"');
  await click('Delete', row('m1'));
  await confirm('Delete');
  await expect(meshstore('message', 'get', 'm1')).rejects.toThrow('not found');
});

test('a message is shown with its envelope', async () => {
  const message = { from: 'oslo', to: 'bergen' };
  const envelope = { correlationId: 'c-17' };
  await call('Mailbox/Commit', { mail: [{ message }, { message: { ...message, id: 'traced' }, envelope }] });
  await visit('messages?from=oslo');
  await see('c-17', row('traced'));
  expect(await downloaded('JSON')).toContain('"envelope":{"correlation_id":"c-17"}');
});

test.each([
  ['state', 'state', 'put'],
  ['configuration', 'config', 'save'],
])('%s is listed by prefix, and changed only as it was seen', async (route, noun, verb) => {
  await Promise.all(
    ['net/a', 'net/b', HOSTILE].map((key) => meshstore(noun, verb, key, '{"mtu": 1500, "loss": 0.10}')),
  );
  const lease = await meshstore('lease', 'grant', '1h');
  await meshstore(noun, verb, 'net/a', '{"mtu": 1500, "loss": 0.10}', '--lease', lease);
  await visit(route);
  await see(HOSTILE);
  await page.getByLabel('Key begins with').fill('net/');
  await click('Find');
  await eventually(() => column(1)).toEqual(['net/a', 'net/b']);
  await edit('net/a', '1500', '9000');
  await expectSound(page);
  await confirm('Save');
  expect(await meshstore(noun, 'get', 'net/a')).toContain('{"mtu": 9000, "loss": 0.10}');
  expect(await meshstore('lease', 'show', lease)).toContain('net/a');
  await meshstore(noun, verb, 'net/b', '7');
  await click('Delete', row('net/b'));
  await click('Delete', dialog);
  await see('Somebody else changed this value first', dialog);
  await click('Go on with their version');
  await confirm('Delete');
  await expect(meshstore(noun, 'get', 'net/b')).rejects.toThrow('not found');
});

test('slow queries of all nodes add up, and a button creates the index that they lack', async () => {
  const partial = '{"name": "Cylinders_1", "fields": ["Cylinders"], "filter": {"Origin": "USA"}}';
  await fill('fleet.cars', CARS, '--index', partial);
  const request = { collection: 'fleet.cars', filterJson: '{"Cylinders": 5}' };
  for (const address of cluster.addresses) await call('Broker/Find', request, address);
  await visit('queries');
  const suggestion = page.getByRole('article', { name: 'Index on Cylinders in fleet.cars' });
  await Promise.all([see('On 3 nodes'), see('3 calls went through all 406 documents.', suggestion)]);
  await expectSound(page);
  await picture(page, 'data-queries');
  await click('Create the index', suggestion);
  await confirm('Create');
  await see(/The new index Cylinders_1_2 of fleet.cars: . ready/);
  expect(await suggestion.count()).toBe(0);
  expect(await meshstore('doc', 'find', 'fleet.cars', request.filterJson, '--explain')).toContain('Cylinders_1_2');
  const { indexes } = (await call('Broker/ShowCollection', { collection: 'fleet.cars' })).collection;
  expect(indexes.map(({ index }) => index.filterJson !== '')).toEqual([true, false]);
});

test('sizes are shown with how long documents are kept', async () => {
  await fill('logs.events', CARS.slice(0, 120));
  await meshstore('data', 'retention', 'set', 'logs.events', '--after', '365d');
  await visit('sizes');
  await Promise.all(['120', '365 d', 'not known yet'].map((text) => see(text, row('logs.events'))));
  await expectSound(page);
  await picture(page, 'data-sizes');
});

// A cluster knows its growth only after a day, so this is computed without one.
test('growth is scaled to the span, and needs a limit if it is fast', () => {
  const collection = { owner: 'shop', documents: 50_000n, bytes: 100n };
  const dayAgo = { agoMs: 2n * DAY_MS, documents: 26_000n, bytes: 300n };
  expect(growth(collection, dayAgo, DAY_MS)).toEqual({ documents: 12_000n, bytes: -100n });
  expect([0n, 1n].map((keptMs) => growsForEver({ collection, dayAgo, keptMs }))).toEqual([true, false]);
});

test('100,000 documents are paged, sorted, counted and indexed', async () => {
  const document = (_, n) => ({ _id: `d${String(n).padStart(6, '0')}`, n, ...CARS[n % CARS.length] });
  await fill('big.cars', Array.from({ length: 100_000 }, document));
  await visit('collections/big.cars?sort=-n');
  await Promise.all([see('100,000 documents ·'), see('d099999')]);
  await click('Next');
  await see('d099949');
  await find('{"n": {"$gte": 40000}}');
  await click('Count all matches');
  await see('60,000 matches');
  await picture(page, 'data-large');
  await page.getByRole('link', { name: 'See whether an index would help' }).click();
  await click('Create the index', page.getByRole('article', { name: 'Index on n in big.cars' }));
  await confirm('Create');
  await page.getByText(/of big.cars: . ready/).waitFor({ timeout: 100_000 });
  await page.goBack();
  await see(/The index n_-1 narrowed the search by 1 field, and gave the order. It read 5\d documents/);
}, 220_000);

test('the collections of the registry are listed only on request', async () => {
  await meshstore('registry', 'push', CONTRACT);
  await visit('collections');
  const link = page.getByRole('link', { name: /collections of the registry/ });
  await link.waitFor();
  expect(await row('registry.').count()).toBe(0);
  await picture(page, 'data-collections');
  await link.click();
  await row('registry.contracts').waitFor();
});

test('the queries of a node that is down are reported as missing', async () => {
  await cluster.kill((await cluster.leader()) === 3 ? 2 : 3);
  await visit('queries');
  await Promise.all([see(/The queries of node \d are missing/), see('On 2 nodes')]);
});

test('without permission each view says so, and a reader cannot save', async () => {
  let token;
  const prepare = async (it) => (token = await it.command('security', 'token', 'add', 'tls', '--person', 'guest'));
  const secure = await Cluster.start({ tls: true, prepare });
  onTestFinished(() => secure.stop());
  const admin = (...words) => secure.command('--ca', 'tls/ca.crt', '--token-file', 'tls/admin.token', ...words);
  await admin('broker', 'declare', 'shop.orders');
  await admin('doc', 'insert', 'shop.orders', '{"_id": "o1", "item": "tea"}');
  const home = `${secure.consoles[0]}/#/data`;
  const guest = await open(browser, home, { token: token.trim() });
  onTestFinished(() => guest.context().close());
  for (const route of [
    'collections',
    'namespaces',
    'namespaces/default',
    'messages',
    'state',
    'configuration',
    'sizes',
    'queries',
    'collections/shop.orders',
  ]) {
    await guest.goto(`${home}/nothing`);
    await see('There is no view', guest);
    await guest.goto(`${home}/${route}`);
    await see(/Not permitted|that you may read|that you administer/, guest);
  }
  await expectSound(guest, { failedCalls: true });
  await picture(guest, 'data-refused');
  await admin('policy', 'grant', 'person/guest', 'read', 'collection:shop.orders');
  await guest.reload();
  await click('Edit', guest);
  await guest.getByLabel('Content').fill('{}');
  await click('Save', guest);
  await see('Not permitted', guest.getByRole('dialog'));
});
