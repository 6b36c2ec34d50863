// The stores that release a2701bd wrote in SQLite and IndexedDB. The other backends are in `databases/released.test.js`.

import { expect, onTestFinished, test } from 'vitest';

import { executablePath, launch, restoreIndexedDb, serve } from './support/chromium.js';
import { fixture, recordedContent } from './support/fixtures.js';
import { AFTER_WRITING } from './support/released.js';

test.skipIf(!executablePath)('a released store in IndexedDB is read and written', async () => {
  const [site, browser] = [await serve(), await launch()];
  onTestFinished(() => Promise.all([browser.close(), site.close()]));
  const tab = await browser.newPage();
  await tab.goto(site.origin);
  await tab.evaluate(restoreIndexedDb, String(fixture('indexeddb.dump')));
  const { content, written } = await tab.evaluate(async () => {
    const storage = await window.meshstore.open({ backend: 'indexeddb', name: 'released' });
    const { contentOf, continueWriting } = window.released;
    return { content: await contentOf(storage), written: await continueWriting(storage) };
  });
  expect(content).toMatchObject(recordedContent('indexeddb'));
  expect(written).toEqual(AFTER_WRITING);
});
