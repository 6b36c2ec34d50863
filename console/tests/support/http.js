// Requests to a console without a browser, and a proxy in front of it.

import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { text } from 'node:stream/consumers';

import { onTestFinished } from 'vitest';

/** A GET, or with `message` a POST. Unlike `fetch`, this sends any `Host` and `Origin`. */
export async function ask(url, headers = {}, message = undefined) {
  const method = message ? 'POST' : 'GET';
  const sent = request(url, { method, headers: { 'content-type': 'application/json', ...headers }, agent: false });
  const [answer] = await once(sent.end(message && JSON.stringify(message)), 'response');
  return { status: answer.statusCode, headers: answer.headers, body: await text(answer) };
}

/** The header that the page sends with each POST to this console. */
export async function asPage(url) {
  return { 'x-request-token': JSON.parse((await ask(`${url}/console/node`)).body).requestToken };
}

/**
 * A proxy that serves consoles below `path`, and answers 404 elsewhere. `strays` collects the requests for other paths. With
 * several `urls` it is the worst of load balancers: the first node gets the GETs, and the others get the POSTs in turn.
 */
export async function proxyTo(urls, path) {
  const [first, ...others] = urls;
  let posts = 0;
  const strays = [];
  const proxy = createServer((asked, answer) => {
    if (!asked.url.startsWith(`${path}/`)) {
      strays.push({ path: asked.url, cookie: asked.headers.cookie });
      answer.writeHead(404).end('not the console');
      return;
    }
    const url = asked.method === 'POST' && others.length > 0 ? others[posts++ % others.length] : first;
    const passed = request(url + asked.url.slice(path.length), { method: asked.method, headers: asked.headers });
    passed.on('response', (got) => got.pipe(answer.writeHead(got.statusCode, got.headers)));
    passed.on('error', () => answer.destroy());
    asked.pipe(passed);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => proxy.close().closeAllConnections());
  return { origin: `http://127.0.0.1:${proxy.address().port}`, strays };
}
