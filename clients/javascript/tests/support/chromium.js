// Chromium, and a web server whose page has the browser entry in `window.meshstore`.

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { delimiter, join } from 'node:path';

import { build } from 'esbuild';
import { chromium } from 'playwright-core';

const PAGE = `
  import * as meshstore from 'meshstore';
  import { stockCalls } from './stock.js';
  import { tour } from './tour.js';
  Object.assign(window, { meshstore, stockCalls, tour });`;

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
