// The frame of the console, and the guards of the node that serves it: logins, other sites, host names, and its settings.

import { once } from 'node:events';
import { createServer } from 'node:http';

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { Cluster, expectSound, launch, open, picture, start, until } from './support/browser.js';
import { asPage, ask, proxyTo } from './support/http.js';

const PAGES = ['Cluster', 'Mesh', 'Mailboxes', 'Data', 'Registry', 'Audit', 'Grants', 'Backups', 'Migrations'];
const [STATUS, GET, PUT] = ['Cluster/Status', 'Mesh/GetState', 'Mesh/PutState'].map((name) => `/meshstore.v1.${name}`);
const RECORD = { key: 'forged', value: 'AA==' };

let browser;
beforeAll(async () => (browser = await launch()));
afterAll(() => browser?.close());

async function visit(url, options) {
  const page = await open(browser, url, options);
  onTestFinished(() => page.context().close());
  return page;
}

async function expectNotWritten(cluster) {
  await expect(cluster.command('state', 'get', RECORD.key)).rejects.toMatchObject({ code: 3 });
}

async function turnTo(page, title) {
  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: title }).click();
  await until(`the page ${title}`, async () => (await page.title()).startsWith(title));
}

describe('one node without logins', () => {
  let cluster;
  let url;
  beforeAll(async () => {
    cluster = await Cluster.start({ more: '[console]\nhosts = ["console.example"]' });
    [url] = cluster.consoles;
  });
  afterAll(() => cluster?.stop());

  test('every POST needs the request token', async () => {
    for (const headers of [{}, { 'x-request-token': '' }, { 'x-request-token': '0'.repeat(32) }]) {
      expect((await ask(url + PUT, headers, RECORD)).status).toBe(403);
      expect((await ask(url + STATUS, headers, {})).status).toBe(403);
    }
    const inQuery = `?encoding=json&message=${encodeURIComponent(JSON.stringify(RECORD))}`;
    expect((await ask(url + PUT + inQuery)).status).toBe(404);
    await expectNotWritten(cluster);
    expect((await ask(url + PUT, await asPage(url), { ...RECORD, key: 'meant' })).status).toBe(200);
  });

  test('a foreign Host is refused, unless the configuration names it', async () => {
    const { port } = new URL(url);
    const token = await asPage(url);
    for (const host of ['other.example', 'localhost.other.example', '127.0.0.1.other.example']) {
      const headers = { ...token, host: `${host}:${port}` };
      for (const path of ['/', '/console/node']) expect((await ask(url + path, headers)).status).toBe(403);
      const refused = await ask(url + PUT, headers, RECORD);
      expect(refused).toMatchObject({ status: 403, body: expect.stringContaining('`hosts` under [console]') });
    }
    await expectNotWritten(cluster);
    for (const host of ['console.example', `Console.Example:${port}`, `localhost:${port}`]) {
      expect((await ask(`${url}/console/node`, { host })).status).toBe(200);
    }
  });

  test('a page of another origin can neither frame, nor read, nor call the console', async () => {
    const site = createServer((_, response) =>
      response.setHeader('content-type', 'text/html').end('<title>other</title>'),
    );
    await once(site.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => site.close().closeAllConnections());
    const origin = `http://127.0.0.1:${site.address().port}`;
    const page = await visit(origin);

    await page.evaluate((src) => {
      return new Promise((onload) =>
        document.body.append(Object.assign(document.createElement('iframe'), { src, onload })),
      );
    }, url);
    await until('the refusal of the frame', () => page.errors.some((error) => error.includes('frame-ancestors')));
    expect(await page.frames()[1].locator('#console').count()).toBe(0);

    const token = await asPage(url);
    const post = { method: 'POST', body: JSON.stringify(RECORD) };
    const tries = [
      ...['/', '/console/node', '/metrics', '/readyz'].map((path) => [url + path, {}]),
      [url + PUT, { ...post, headers: { ...token, 'content-type': 'application/json' } }],
      [url + PUT, { ...post, mode: 'no-cors', credentials: 'include' }],
    ];
    for (const tried of tries) {
      const read = await page.evaluate(
        (given) =>
          fetch(...given).then(
            (response) => response.text(),
            () => '',
          ),
        tried,
      );
      expect(read, tried[0]).toBe('');
    }
    // The node refuses it, too, even if the page had the token.
    for (const foreign of [origin, 'null']) {
      expect((await ask(url + PUT, { ...token, origin: foreign }, RECORD)).status).toBe(403);
    }
    await expectNotWritten(cluster);
  });

  test('the files of all pages have less than 300 KB, and come from the node', async () => {
    // Not `open`, which may put a fresh bundle in place of the node's.
    const context = await browser.newContext();
    onTestFinished(() => context.close());
    const page = await context.newPage();
    const requests = [];
    page.on('request', (sent) => requests.push(sent));
    const policy = (await page.goto(url)).headers()['content-security-policy'];
    expect(policy).toMatch(/^default-src 'none'; script-src 'self'; style-src 'self';/);
    expect(policy).not.toMatch(/unsafe|\*/);
    for (const title of PAGES) await turnTo(page, title);

    expect(new Set(requests.map((sent) => new URL(sent.url()).origin))).toEqual(new Set([url]));
    const files = requests.filter((sent) => sent.resourceType() !== 'fetch');
    const sizes = await Promise.all(files.map((sent) => sent.sizes()));
    const total = sizes.reduce((sum, size) => sum + size.responseHeadersSize + size.responseBodySize, 0);
    expect(total).toBeGreaterThan(5_000);
    expect(total).toBeLessThan(300_000);
  });

  test('the keyboard reaches the content and every page', async () => {
    const page = await visit(url);
    await page.getByRole('heading', { name: 'Cluster' }).waitFor();
    const focused = () => page.evaluate(() => document.activeElement.textContent);
    await page.keyboard.press('Tab');
    expect(await focused()).toBe('Skip to the content');
    await page.keyboard.press('Tab');
    for (const title of PAGES) {
      await page.keyboard.press('Tab');
      await page.keyboard.press('Enter');
      await until(`the page ${title}`, async () => (await page.title()).startsWith(title));
      expect(await focused()).toBe(title);
    }
    await page.getByRole('button', { name: 'Skip to the content' }).press('Enter');
    expect(await page.evaluate(() => document.activeElement.tagName)).toBe('MAIN');
  });

  test('"Who am I?" says that everybody may do everything', async () => {
    const page = await visit(`${url}/#/grants/me`);
    await page.getByText('this node asks for no login').waitFor();
    await page.getByRole('table', { name: 'Your rules' }).getByText('admin *').waitFor();
  });

  test('an address that names no page says so', async () => {
    const page = await visit(`${url}/#/%3Cimg%20src=x%3E%zz`);
    await page.getByRole('heading', { name: 'There is no page' }).waitFor();
    await expectSound(page);
  });
});

describe('settings', () => {
  test('on = false leaves only health and metrics', async () => {
    const [url] = (await start({ more: '[console]\non = false' })).consoles;
    for (const path of ['/', '/console/node', '/console/app.js']) expect((await ask(url + path)).status).toBe(404);
    expect((await ask(url + PUT, {}, RECORD)).status).toBe(404);
    for (const path of ['/livez', '/readyz', '/metrics']) expect((await ask(url + path)).status).toBe(200);
  });

  test('read_only = true refuses writes at the node, and leaves those of clients alone', async () => {
    const cluster = await start({ more: '[console]\nread_only = true' });
    const [url] = cluster.consoles;
    const token = await asPage(url);
    const others = ['Cluster/TransferLeadership', 'Session/OpenSession', 'Calls/Multiplex'];
    for (const path of [PUT, `${PUT}?x`, ...others.map((name) => `/meshstore.v1.${name}`)]) {
      const refused = await ask(url + path, token, RECORD);
      expect(refused, path).toMatchObject({ status: 403, body: expect.stringContaining('read-only') });
    }
    await expectNotWritten(cluster);
    await cluster.command('state', 'put', 'greeting', 'hello');
    expect((await ask(url + GET, token, { key: 'greeting' })).body).toContain(btoa('hello'));

    const page = await visit(url);
    await page.getByText('read-only').waitFor();
    await page.getByText('Healthy').waitFor();
    await expectSound(page);
  });
});

test('every page says that the quorum is lost, until it is back', { tags: 'second-tier' }, async () => {
  const cluster = await start({ size: 3 });
  const page = await visit(`${cluster.consoles[0]}/#/data/collections/shop.orders`);
  await cluster.kill(2, 3);
  const notice = page.getByRole('alert').getByText('No quorum: data can be neither read nor written');
  await notice.waitFor();
  await page.reload();
  await page.getByText('This cannot be read without a quorum').first().waitFor();
  const headers = await asPage(cluster.consoles[0]);
  const converted = await fetch(`${cluster.consoles[0]}/console/mongosh`, {
    method: 'POST',
    headers,
    body: '{"field":"filter"}\n{a: 1}',
  });
  expect(await converted.text()).toBe('{"a":1}');
  for (const title of PAGES) {
    await turnTo(page, title);
    await notice.waitFor();
  }
  await cluster.restart(2);
  await notice.waitFor({ state: 'detached' });
});

test(
  'a call with the request token from before a restart is sent again with the new one',
  { tags: 'second-tier' },
  async () => {
    const cluster = await start();
    const page = await visit(`${cluster.consoles[0]}/#/mesh`);
    await page.getByText('There is no mesh yet').waitFor();
    // The page learns of the restart from the refusal: until then it gets no response about the node.
    let isRefused = false;
    const refusal = page
      .waitForResponse((response) => response.status() === 403 && response.url().endsWith('/History'))
      .then(() => (isRefused = true));
    await page.route('**/console/node', (route) => (isRefused ? route.continue() : route.abort()));
    await cluster.kill(1);
    await cluster.restart(1);
    await refusal;
    await cluster.command('mesh', 'seed', 'seed', 'first', '--address', '192.0.2.1', '--join', 'open');
    await page.getByRole('heading', { level: 1, name: 'seed' }).waitFor();
  },
);

describe('logins', () => {
  test('below the path of a proxy all pages work, and the cookie stays below it', { tags: 'second-tier' }, async () => {
    const cluster = await start({ tls: true });
    const { origin, strays } = await proxyTo(cluster.consoles, '/tools/mesh');
    const page = await visit(`${origin}/tools/mesh/`, { token: cluster.read('tls/admin.token') });
    await page.getByText('Healthy').waitFor();
    for (const title of PAGES) {
      await turnTo(page, title);
      await page.waitForFunction(() => !document.querySelector('.loading'));
      expect(await page.locator('main').textContent()).not.toMatch(/Failed|No node responds/);
    }
    await page.goto(`${origin}/tools/mesh/#/data/namespaces/default?filter={name: ada}`);
    await page.getByText('ada is not a value').waitFor();
    expect(strays).toEqual([]);
    await page.evaluate(() => fetch('/wiki'));
    expect(strays).toEqual([{ path: '/wiki', cookie: undefined }]);

    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByLabel('Token').waitFor();
    expect(await page.context().cookies()).toEqual([]);
  });

  test('the cookie takes its path from the page, and is Secure if the page is', async () => {
    const cluster = await start({ tls: true });
    const [[url], token] = [cluster.consoles, cluster.read('tls/admin.token').trim()];
    const logIn = async (message, headers) =>
      ask(`${url}/console/login`, { ...(await asPage(url)), ...headers }, message);
    expect((await logIn({ token })).headers['set-cookie'][0]).toMatch(/; Path=\/; HttpOnly; SameSite=Strict$/);
    const behindTls = await logIn({ token, path: '/mesh/' }, { origin: url.replace('http:', 'https:') });
    expect(behindTls.headers['set-cookie'][0]).toMatch(/; Path=\/mesh\/; .*; Secure$/);
    for (const path of ['mesh', '/a;b', '/a b']) expect((await logIn({ token, path })).status, path).toBe(400);
  });

  test('a token opens the console, in a cookie that scripts cannot read, until the user logs out', async () => {
    const cluster = await start({ tls: true });
    const [[url], token] = [cluster.consoles, cluster.read('tls/admin.token').trim()];
    expect((await ask(url + STATUS, await asPage(url), {})).status).toBe(401);
    expect((await ask(`${url}/console/login`, {}, { token })).status).toBe(403);

    const page = await visit(`${url}/#/backups`);
    await page.getByLabel('Token').waitFor();
    await expectSound(page);
    await picture(page, 'login');
    await page.getByLabel('Token').fill('wrong');
    await page.keyboard.press('Enter');
    await page.getByRole('alert').getByText('Not logged in').waitFor();
    await expectSound(page, { failedCalls: true });
    expect(await page.context().cookies()).toEqual([]);

    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    await page.getByText('No scheduled backups yet').waitFor();
    await page.reload();
    await page.getByText('as person/admin').waitFor();
    const cookies = await page.context().cookies();
    expect(cookies).toMatchObject([{ httpOnly: true, sameSite: 'Strict', secure: false }]);
    const readable = await page.evaluate(() =>
      JSON.stringify([document.cookie, localStorage, sessionStorage, location.href]),
    );
    expect(readable + (await page.content())).not.toContain(token);
    const cookie = `${cookies[0].name}=${cookies[0].value}`;
    expect((await ask(url + STATUS, { cookie }, {})).status).toBe(403);
    expect((await ask(url + STATUS, { cookie, ...(await asPage(url)) }, {})).status).toBe(200);

    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByLabel('Token').waitFor();
    expect(await page.context().cookies()).toEqual([]);
  });

  test('under HTTPS the cookie is Secure, and a token without grants sees the cluster but writes nothing', async () => {
    let token;
    const prepare = async (unstarted) => {
      token = (await unstarted.command('security', 'token', 'add', 'tls', '--service', 'shop')).trim();
    };
    const cluster = await start({ tls: true, more: 'http = true', prepare });
    const url = cluster.consoles[0].replace('http:', 'https:');
    const page = await visit(url, { token });
    expect(await page.context().cookies()).toMatchObject([{ httpOnly: true, sameSite: 'Strict', secure: true }]);
    await page.getByText('Healthy').waitFor();
    await expectSound(page);
    const { requestToken } = await (await page.request.get(`${url}/console/node`)).json();
    const refused = await page.request.post(url + PUT, { headers: { 'x-request-token': requestToken }, data: RECORD });
    expect(await refused.json()).toMatchObject({ code: 'permission_denied', message: expect.stringContaining('shop') });
  });

  test('every page goes on, logged in, when the leader that served it is killed', { tags: 'second-tier' }, async () => {
    const cluster = await start({ size: 3, tls: true });
    const leader = await cluster.leader();
    const page = await visit(cluster.consoles[leader - 1], { token: cluster.read('tls/admin.token') });
    await cluster.kill(leader);
    await page.getByText(new RegExp(`through node [^${leader}], as person/admin`)).waitFor();
    await page.getByRole('heading', { name: new RegExp(`Node [^${leader}] Leader`) }).waitFor();
    for (const title of [...PAGES.slice(1), 'Cluster']) {
      const responded = page.waitForResponse((response) => response.request().method() === 'POST' && response.ok());
      await turnTo(page, title);
      await responded;
      await page.waitForFunction(() => {
        const failed = /Failed|No node responds|cannot show this page/.test(document.querySelector('main').textContent);
        return !failed && !document.querySelector('.loading');
      });
    }
    expect(page.errors.filter((error) => !error.startsWith('Failed to load resource'))).toEqual([]);

    // A login is only asked for at the address in the browser's bar.
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByRole('link', { name: 'Go on there' }).waitFor();
    await cluster.restart(leader);
    await page.getByLabel('Token').waitFor();
  });
});
