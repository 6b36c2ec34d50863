// The stores that the releases wrote in SQLite and IndexedDB. The other backends are in `databases/released.test.js`.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, onTestFinished, test } from 'vitest';

import { openForTest } from './support/backends.js';
import { executablePath, launch, restoreIndexedDb, serve } from './support/chromium.js';
import { scratch } from './support/cluster.js';
import { fixture, recordedContent, RELEASES } from './support/fixtures.js';
import { AFTER_WRITING, contentOf, continueWriting } from './support/released.js';

test.each(RELEASES)('the store of %s in SQLite is read and written', async (release) => {
  const home = scratch();
  onTestFinished(() => home.remove());
  const options = { backend: 'sqlite', path: join(home.path, 'store.db') };
  writeFileSync(options.path, fixture(release, 'sqlite.db'));
  const storage = await openForTest(options);
  expect(await contentOf(storage)).toMatchObject(recordedContent(release, 'sqlite'));
  expect(await continueWriting(storage)).toEqual(AFTER_WRITING);

  const users = storage.namespace('users');
  expect(await users.explain({ field: 'age', operator: 'gt', value: 36 })).toMatchObject({
    explanation: { access: 'index' },
  });
  expect((await users.history('ada')).map(({ value }) => value.age).toSorted()).toEqual([35, 36, 37]);
  const orders = storage.collection('orders');
  await expect(orders.insert({ number: 1 })).rejects.toMatchObject({ name: 'AlreadyExists' });
  await orders.insert({ number: 3 });
  expect(await orders.count({ number: { $gte: 2 } })).toBe(2);

  const written = await contentOf(storage);
  await storage.close();
  expect(await contentOf(await openForTest(options))).toEqual(written);
});

test.skipIf(!executablePath).each(RELEASES)('the store of %s in IndexedDB is read and written', async (release) => {
  const [site, browser] = [await serve(), await launch()];
  onTestFinished(() => Promise.all([browser.close(), site.close()]));
  const tab = await browser.newPage();
  await tab.goto(site.origin);
  await tab.evaluate(restoreIndexedDb, String(fixture(release, 'indexeddb.dump')));
  const { content, written } = await tab.evaluate(async () => {
    const storage = await window.meshstore.open({ backend: 'indexeddb', name: 'released' });
    const { released } = window;
    return { content: await released.contentOf(storage), written: await released.continueWriting(storage) };
  });
  expect(content).toMatchObject(recordedContent(release, 'indexeddb'));
  expect(written).toEqual(AFTER_WRITING);
});
