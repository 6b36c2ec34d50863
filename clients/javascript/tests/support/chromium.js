// Chromium, and a web server whose page has the browser entry in `window.meshstore`.

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { delimiter, join } from 'node:path';

import { build } from 'esbuild';
import { chromium } from 'playwright-core';

const PAGE = `
  import * as meshstore from 'meshstore';
  import * as released from './released.js';
  import { stockCalls } from './stock.js';
  import { tour } from './tour.js';
  Object.assign(window, { meshstore, released, stockCalls, tour });`;

export const executablePath = process.env.PATH.split(delimiter)
  .map((directory) => join(directory, 'chromium'))
  .find(existsSync);

/** Bundles for the platform `browser`, which fails if anything imports a module of Node.js. */
export async function bundle(contents, loader = 'js') {
  const stdin = { contents, loader, resolveDir: import.meta.dirname };
  return (await build({ stdin, bundle: true, platform: 'browser', format: 'esm', write: false })).outputFiles[0].text;
}

export async function serve() {
  const script = await bundle(PAGE);
  const server = createServer((request, response) => {
    const isScript = request.url === '/page.js';
    response.setHeader('content-type', `${isScript ? 'text/javascript' : 'text/html'}; charset=utf-8`);
    response.end(isScript ? script : '<script type="module" src="/page.js"></script>');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { origin: `http://127.0.0.1:${server.address().port}`, close: () => server.close() };
}

export function launch() {
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
}

/** Runs in a page. Returns a database of IndexedDB as text, in which bytes are `{ base64 }`. */
export async function dumpIndexedDb(name) {
  const resultOf = (request) =>
    new Promise((resolve) => request.addEventListener('success', () => resolve(request.result)));
  const encode = (item) =>
    typeof item === 'string' ? item : { base64: btoa(String.fromCharCode(...new Uint8Array(item))) };
  const database = await resultOf(indexedDB.open(name));
  const stores = {};
  for (const storeName of database.objectStoreNames) {
    const store = database.transaction(storeName).objectStore(storeName);
    const [keys, values] = await Promise.all([resultOf(store.getAllKeys()), resultOf(store.getAll())]);
    stores[storeName] = keys.map((key, index) => ({ key: encode(key), value: encode(values[index]) }));
  }
  database.close();
  return JSON.stringify({ name, version: database.version, stores }, null, 1);
}

/** Runs in a page. Creates the database that `dumpIndexedDb` has read. */
export function restoreIndexedDb(dump) {
  const { name, version, stores } = JSON.parse(dump);
  const decode = (item) =>
    typeof item === 'string' ? item : Uint8Array.from(atob(item.base64), (character) => character.charCodeAt(0));
  const request = indexedDB.open(name, version);
  request.addEventListener('upgradeneeded', () => {
    for (const [storeName, records] of Object.entries(stores)) {
      const store = request.result.createObjectStore(storeName);
      for (const { key, value } of records) store.put(decode(value), decode(key));
    }
  });
  return new Promise((resolve) => request.addEventListener('success', () => resolve(request.result.close())));
}
