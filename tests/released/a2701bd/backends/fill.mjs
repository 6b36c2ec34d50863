// Writes the fixtures of a release into its folder `backends`, and records what the release reads from them.
//
//   node fill.mjs PACKAGE FOLDER BACKEND...
//
// PACKAGE is clients/javascript of the release, built; only sqlite needs its native module.
// It starts the servers and Chromium like the tests of the npm package, so that must be built, too.

import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { bundle, dumpIndexedDb, launch, serve } from '../../../../clients/javascript/tests/support/chromium.js';
import { scratch } from '../../../../clients/javascript/tests/support/cluster.js';
import { SERVERS } from '../../../../clients/javascript/tests/support/databases.js';
import { contentOf, fill } from './content.mjs';

const NAME = 'released';
/** Longer than the TTL of the value that expires. */
const EXPIRY_MS = 300;

const [release, folder, ...backends] = process.argv.slice(2);
const output = (file) => join(folder, file);
const meshstore = await import(resolve(release, 'dist/node.js'));

async function fillAndClose(options) {
  const storage = await meshstore.open(options);
  await fill(storage, meshstore);
  await storage.close();
  // The dump must hold a value that has expired but was not swept, so no store may be open to ask.
  await sleep(EXPIRY_MS);
}

async function read(options) {
  const storage = await meshstore.open(options);
  return contentOf(storage).finally(() => storage.close());
}

async function inServer(backend) {
  const server = await SERVERS[backend].start();
  try {
    const options = { backend, url: server.url(), name: NAME };
    // With a memory limit, the entries of the undo log have offsets.
    if (backend === 'redis') await server.send('CONFIG', 'SET', 'maxmemory', '64mb');
    await fillAndClose(options);
    writeFileSync(output(`${backend}.dump`), await server.dump(NAME));
    return await read(options);
  } finally {
    await server.stop();
  }
}

async function inSqlite() {
  const home = scratch();
  try {
    const options = { backend: 'sqlite', path: join(home.path, 'store.db') };
    await fillAndClose(options);
    copyFileSync(options.path, output('sqlite.db'));
    return await read(options);
  } finally {
    home.remove();
  }
}

async function inIndexedDb() {
  const script = await bundle(`
    import * as meshstore from ${JSON.stringify(resolve(release, 'dist/browser.js'))};
    import { contentOf, fill } from ${JSON.stringify(join(import.meta.dirname, 'content.mjs'))};
    const open = () => meshstore.open({ backend: 'indexeddb', name: '${NAME}' });
    window.release = {
      fill: () => open().then((storage) => fill(storage, meshstore).then(() => storage.close())),
      read: () => open().then(contentOf),
    };`);
  const [site, browser] = [await serve(), await launch()];
  try {
    const tab = await browser.newPage();
    await tab.goto(site.origin);
    await tab.addScriptTag({ content: script, type: 'module' });
    await tab.waitForFunction(() => window.release);
    await tab.evaluate(() => window.release.fill());
    await sleep(EXPIRY_MS);
    writeFileSync(output('indexeddb.dump'), await tab.evaluate(dumpIndexedDb, NAME));
    return await tab.evaluate(() => window.release.read());
  } finally {
    await browser.close();
    site.close();
  }
}

mkdirSync(output('expected'), { recursive: true });
for (const backend of backends) {
  const content = await ({ sqlite: inSqlite, indexeddb: inIndexedDb }[backend] ?? inServer)(backend);
  writeFileSync(output(`expected/${backend}.json`), `${JSON.stringify(content, null, 1)}\n`);
}
