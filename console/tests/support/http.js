// Requests to a console without a browser, and a proxy in front of it.

import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { text } from 'node:stream/consumers';

import { onTestFinished } from 'vitest';

/** A GET, or with `message` a POST. Unlike `fetch`, this sends any `Host` and `Origin`. */
export async function ask(url, headers = {}, message = undefined) {
  const method = message ? 'POST' : 'GET';
  const sent = request(url, { method, headers: { 'content-type': 'application/json', ...headers }, agent: false });
  const [response] = await once(sent.end(message && JSON.stringify(message)), 'response');
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

/** The header that the page sends with each POST to this console. */
export async function asPage(url) {
  return { 'x-request-token': JSON.parse((await ask(`${url}/console/node`)).body).requestToken };
}

/**
 * A proxy that serves consoles below `path`, and responds with 404 elsewhere. `strays` collects the requests for other paths. With
 * several `urls` it is the worst of load balancers: the first node gets the GETs, and the others get the POSTs in turn.
 */
export async function proxyTo(urls, path) {
  const [first, ...others] = urls;
  let posts = 0;
  const strays = [];
  const proxy = createServer((incoming, response) => {
    if (!incoming.url.startsWith(`${path}/`)) {
      strays.push({ path: incoming.url, cookie: incoming.headers.cookie });
      response.writeHead(404).end('not the console');
      return;
    }
    const url = incoming.method === 'POST' && others.length > 0 ? others[posts++ % others.length] : first;
    const passed = request(url + incoming.url.slice(path.length), {
      method: incoming.method,
      headers: incoming.headers,
    });
    passed.on('response', (upstream) => upstream.pipe(response.writeHead(upstream.statusCode, upstream.headers)));
    passed.on('error', () => response.destroy());
    incoming.pipe(passed);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => proxy.close().closeAllConnections());
  return { origin: `http://127.0.0.1:${proxy.address().port}`, strays };
}
