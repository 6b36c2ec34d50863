// Logging in at an identity provider: Chromium, real nodes, and a real OpenID provider.
// @module-tag second-tier

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { Cluster, HOSTILE, expectSound, launch, open, picture, start, until } from './support/browser.js';
import { asPage, ask, proxyTo } from './support/http.js';
import { IdentityProvider } from './support/provider.js';

const CLIENT = 'meshstore';
const teams = (length) => Array.from({ length }, (_, index) => `team-${String(index).padStart(31, '0')}`);
const GROUPS = {
  'ada@example.com': ['dba', 'staff', HOSTILE],
  'bob@example.com': ['staff'],
  'many@example.com': [...teams(200), 'dba'],
  'too-many@example.com': teams(300),
};

let browser;
beforeAll(async () => (browser = await launch()));
afterAll(() => browser?.close());

/** The options of a cluster that trusts the provider. `more` is added to `[console.oidc]`. */
function trusting({ issuer }, more = '') {
  const tables = `[[auth.jwt]]
issuer = "${issuer}"
audience = "${CLIENT}"
rules = [{ claim = "email", value = "{name}@example.com", principal = "person/{name}" }]
groups_claim = "groups"
roles = { dba = ["admin"] }
[console.oidc]
issuer = "${issuer}"
client_id = "${CLIENT}"
scopes = ["email", "groups"]
${more}`;
  return { tls: true, more: tables };
}

function clientAt(url, more = {}) {
  return { client_id: CLIENT, redirect_uris: [`${url}/`], ...more };
}

async function startProvider() {
  const provider = await IdentityProvider.start(GROUPS);
  onTestFinished(() => provider.stop());
  return provider;
}

async function visit(url) {
  const page = await open(browser, url);
  onTestFinished(() => page.context().close());
  return page;
}

function goToProvider(page) {
  return page.getByRole('button', { name: 'Log in with localhost' }).click();
}

async function signIn(page, user) {
  await page.getByLabel('User').fill(user);
  await page.getByRole('button', { name: 'Sign in' }).click();
}

async function paste(page, token) {
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
}

/** Opens the console in a new browser, and logs in at the provider. */
async function logIn(url, name) {
  const page = await visit(url);
  await goToProvider(page);
  await signIn(page, `${name}@example.com`);
  await page.getByText(`as person/${name}`).waitFor();
  return page;
}

async function consoleCookies(page) {
  return (await page.context().cookies()).filter(({ domain }) => domain === '127.0.0.1');
}

async function expectRefusal(page, reason) {
  expect(await page.getByRole('alert').filter({ hasText: 'Not logged in' }).textContent()).toMatch(reason);
  expect((await consoleCookies(page)).filter(({ name }) => !name.includes('-login-'))).toEqual([]);
}

function commandWith(cluster, token, ...parameters) {
  writeFileSync(join(cluster.directory, 'token'), token);
  return cluster.command('--ca', 'tls/ca.crt', '--token-file', 'token', '--timeout', '2m', ...parameters);
}

describe('a public client', () => {
  let provider;
  let cluster;
  let url;
  beforeAll(async () => {
    provider = await IdentityProvider.start(GROUPS);
    cluster = await Cluster.start(trusting(provider));
    [url] = cluster.consoles;
    provider.register(clientAt(url), clientAt(url, { client_id: 'wiki' }));
  });
  afterAll(() => Promise.all([cluster?.stop(), provider?.stop()]));

  test('the user logs in, returns to the same page, sees who they are, and logs out', async () => {
    const page = await visit(`${url}/#/grants/rules?to=service%2Fshop`);
    await page.getByLabel('Token').waitFor();
    await expectSound(page);
    await picture(page, 'login-provider');
    await goToProvider(page);
    await signIn(page, 'ada@example.com');
    await page.getByText('Nothing is granted to service/shop').waitFor();
    expect(page.url()).toBe(`${url}/#/grants/rules?to=service%2Fshop`);
    expect(await consoleCookies(page)).toMatchObject([
      { value: provider.lastToken, httpOnly: true, sameSite: 'Strict' },
    ]);
    expect(await page.evaluate(() => [document.cookie, localStorage.length, sessionStorage.length])).toEqual([
      '',
      0,
      0,
    ]);

    await page.getByRole('link', { name: 'person/ada' }).click();
    const identity = await page.getByRole('region', { name: 'Your identity' }).textContent();
    for (const fact of ['You are person/ada', provider.issuer, '{name}@example.com', 'Login ends', 'dba', HOSTILE]) {
      expect(identity).toContain(fact);
    }
    expect(await page.getByRole('table', { name: 'Your rules' }).textContent()).toContain('role admin');
    await expectSound(page);
    await picture(page, 'who-am-i');

    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByLabel('Token').waitFor();
    expect(await consoleCookies(page)).toEqual([]);
    await goToProvider(page);
    await page.getByLabel('User').waitFor();
  });

  test('groups give roles, also to the command, and the audit trail names the person', async () => {
    const bob = await logIn(`${url}/#/grants/me`, 'bob');
    await bob.getByText('Nothing is granted to you').waitFor();
    await picture(bob, 'who-am-i-without-grants');
    const grant = ['policy', 'grant', 'service/cart', 'role', 'reader'];
    await expect(commandWith(cluster, provider.lastToken, ...grant)).rejects.toThrow(/person\/bob may not/);

    const ada = await logIn(`${url}/#/grants/rules?to=person/bob`, 'ada');
    await ada.getByRole('button', { name: 'Grant…' }).click();
    await ada.getByLabel('Rule or role').fill('role reader');
    await ada.keyboard.press('Enter');
    await bob.getByRole('table', { name: 'Your rules' }).getByText('role reader').first().waitFor();

    const asAda = (...parameters) => commandWith(cluster, provider.lastToken, ...parameters);
    expect(JSON.parse(await asAda('whoami', '--json'))).toMatchObject({ principal: 'person/ada', roles: ['admin'] });
    const trail = (outcome) => expect.poll(() => asAda('audit', 'list', '--outcome', outcome), { timeout: 60_000 });
    await trail('done').toMatch(/person\/ada.*grant/);
    await trail('denied').toMatch(/person\/bob.*grant/);
    await trail('done').toMatch(/person\/ada.*authenticate/);
    await ada.goto(`${url}/#/audit?operation=authenticate`);
    await ada.getByText('"subject":"ada@').first().waitFor();
    await picture(ada, 'identities-in-the-trail');
  });

  test('a token with 200 groups is kept in several cookies, and a shorter one replaces them all', async () => {
    const page = await logIn(`${url}/#/grants/me`, 'many');
    await page.getByText('201 groups').waitFor();
    await page.getByText('role admin').first().waitFor();
    expect((await consoleCookies(page)).map(({ httpOnly }) => httpOnly)).toEqual([true, true, true, true]);
    expect(await commandWith(cluster, provider.lastToken, 'whoami')).toContain('person/many');

    const token = await provider.issue('bob@example.com', CLIENT);
    await page.request.post(`${url}/console/login`, { headers: await asPage(url), data: { token } });
    await page.getByText('as person/bob').waitFor();
    expect(await consoleCookies(page)).toMatchObject([{ value: token }]);
  });

  test('two tabs can be at the provider at once', async () => {
    const first = await visit(`${url}/#/backups`);
    const second = await first.context().newPage();
    await second.goto(`${url}/#/mesh`);
    for (const tab of [first, second]) {
      await goToProvider(tab);
      await tab.getByLabel('User').waitFor();
    }
    await signIn(first, 'ada@example.com');
    await first.getByText('No scheduled backups yet').waitFor();
  });

  test('an expired login says so, and one click leads back to the page', async () => {
    const page = await logIn(`${url}/#/backups`, 'ada');
    // The token of the login is swapped for one that is about to expire, since a slow login could outlast a short lifetime.
    const value = await provider.issue('ada@example.com', CLIENT, { expiresAt: Math.ceil(Date.now() / 1_000) + 1 });
    const [cookie] = await consoleCookies(page);
    await page.context().addCookies([{ ...cookie, value }]);
    const notice = page.getByRole('status').filter({ hasText: 'Your login has ended' });
    expect(await notice.textContent()).toContain('the token has expired');
    await picture(page, 'login-expired');
    await goToProvider(page);
    await page.getByText('No scheduled backups yet').waitFor();
  });

  test('a pasted JWT logs in; expired, unsigned and foreign ones are refused, each with its reason', async () => {
    const foreign = await startProvider();
    foreign.register(clientAt(url));
    const valid = await provider.issue('many@example.com', CLIENT);
    const [header, claims] = (await provider.issue('ada@example.com', CLIENT)).split('.');
    const refused = {
      'has expired': await provider.issue('ada@example.com', CLIENT, { expiresAt: 1_700_000_000 }),
      'is not signed': `${Buffer.from('{"alg":"none"}').toString('base64url')}.${claims}.`,
      'is not configured': await foreign.issue('ada@example.com', CLIENT),
      'not for the audience': await provider.issue('ada@example.com', 'wiki'),
      'signature is wrong': `${header}.${claims}.${valid.split('.')[2]}`,
    };
    const page = await visit(url);
    for (const [reason, token] of Object.entries(refused)) {
      await paste(page, token);
      await expectRefusal(page, reason);
      await expect(commandWith(cluster, token, 'whoami')).rejects.toThrow(reason);
    }
    await paste(page, valid);
    await page.getByText('as person/many').waitFor();
  });

  test.for([
    { user: 'eve@other.example', reason: 'no rule' },
    { user: 'admin@example.com', reason: 'person/admin' },
    { user: 'too-many@example.com', reason: /longer than/ },
  ])('$user is known to the provider, but not let in', async ({ user, reason }) => {
    const page = await visit(url);
    await goToProvider(page);
    await signIn(page, user);
    await expectRefusal(page, reason);
  });

  test("the provider's refusal is shown as text, but not that of a link", async () => {
    const page = await visit(`${url}/?error=locked&error_description=Call+us&state=x&iss=${provider.issuer}`);
    await expectRefusal(page, 'was not started in this browser');
    expect(await page.content()).not.toContain('Call us');
    await goToProvider(page);
    await page.getByRole('button', { name: 'Deny' }).click();
    await expectRefusal(page, `access_denied: ${HOSTILE}`);
    await expectSound(page, { failedCalls: true });
    await picture(page, 'login-denied');
  });

  /** Starts a login as the page does. Returns the provider's URL, and the function that hands a response to the node. */
  async function startLogin() {
    const headers = { ...(await asPage(url)), origin: url };
    const started = await ask(`${url}/console/oidc/start`, headers, {});
    expect(started.headers['set-cookie']).toEqual([expect.stringMatching(/; HttpOnly; SameSite=Strict; Max-Age=900$/)]);
    const [cookie] = started.headers['set-cookie'][0].split(';');
    const target = new URL(JSON.parse(started.body).url);
    const finish = (response) => ask(`${url}/console/oidc/finish`, { ...headers, cookie }, { response });
    return { target, state: target.searchParams.get('state'), finish };
  }

  /** The provider's response to a login at `target`, in a browser that has not started it, and so cannot use it. */
  async function responseOf(target) {
    const page = await visit(target.href);
    const returned = page.waitForRequest((sent) => sent.url().startsWith(`${url}/?`));
    await signIn(page, 'ada@example.com');
    await expectRefusal(page, 'was not started in this browser');
    return Object.fromEntries(new URL((await returned).url()).searchParams);
  }

  const refusedFor = (reason) => ({ status: 401, body: expect.stringContaining(reason) });

  test('a code serves once, for its own login, and only with the name of its issuer', async () => {
    const login = await startLogin();
    const other = await startLogin();
    const response = await responseOf(login.target);
    expect(await other.finish(response)).toMatchObject(refusedFor('was not started in this browser'));
    expect(await other.finish({ ...response, state: other.state })).toMatchObject(refusedFor('invalid_grant'));
    for (const iss of [undefined, `${provider.issuer}/other`]) {
      expect(await login.finish({ ...response, iss })).toMatchObject(refusedFor('as its issuer'));
    }
    expect(await login.finish(response)).toMatchObject({ status: 204, body: '' });
    expect(await login.finish(response)).toMatchObject(refusedFor('invalid_grant'));
  });

  test('an ID token with another nonce is refused', async () => {
    const { target, finish } = await startLogin();
    target.searchParams.set('nonce', 'another');
    expect(await finish(await responseOf(target))).toMatchObject(refusedFor('nonce'));
  });

  test("only the console's page starts a login, and only one that returns to it", async () => {
    const token = await asPage(url);
    const status = async (headers, path) => (await ask(`${url}/console/oidc/start`, headers, { path })).status;
    expect(await status({ origin: url }, '/')).toBe(403);
    expect(await status({ ...token, origin: provider.issuer }, '/')).toBe(403);
    expect(await status(token, '/')).toBe(400);
    expect(await status({ ...token, origin: url }, '@other.example/')).toBe(400);
  });

  test('at most 16 logins wait for a provider that hangs', async () => {
    const { state, finish } = await startLogin();
    const send = () => finish({ state, code: 'unknown', iss: provider.issuer });
    provider.stalled = [];
    onTestFinished(() => (provider.stalled = undefined));
    const responses = Array.from({ length: 17 }, send);
    expect(await Promise.race(responses)).toMatchObject({ status: 503, body: expect.stringContaining('already wait') });
    await until('the other logins', () => provider.stalled.length === 16);
    for (const response of provider.stalled) response.writeHead(502).end('no JSON');
    expect((await Promise.all(responses)).filter(({ body }) => body.includes('gives no token'))).toHaveLength(16);
    provider.stalled = undefined;
    expect(await send()).toMatchObject(refusedFor('invalid_grant'));
  });
});

test('a client with a secret logs in below the path of a load balancer, and the secret can be replaced', async () => {
  const provider = await startProvider();
  const secret = 'with: +/%&= signs';
  const writeSecret = ({ directory }, text) => writeFileSync(join(directory, 'secret'), `${text}\n`);
  const options = trusting(provider, 'client_secret_file = "secret"');
  await expect(start(options)).rejects.toThrow('cannot read the client_secret_file');
  const cluster = await start({ ...options, size: 3, prepare: (unstarted) => writeSecret(unstarted, 'outdated') });
  const { origin, strays } = await proxyTo(cluster.consoles, '/tools/mesh');
  const url = `${origin}/tools/mesh`;
  provider.register(clientAt(url, { client_secret: secret, token_endpoint_auth_method: 'client_secret_basic' }));

  const page = await visit(`${url}/#/grants/rules?to=service/cart`);
  await goToProvider(page);
  await signIn(page, 'many@example.com');
  await expectRefusal(page, 'invalid_client');
  writeSecret(cluster, '');
  await expect(cluster.command('config', 'check', 'cluster.toml')).rejects.toThrow('secret is empty');
  writeSecret(cluster, secret);
  await goToProvider(page);
  await signIn(page, 'many@example.com');
  await page.getByRole('button', { name: 'Grant…' }).click();
  await page.getByLabel('Rule or role').fill('role reader');
  await page.keyboard.press('Enter');
  await page.getByRole('table', { name: 'Grants' }).getByText('person/many').waitFor();
  expect(new Set((await consoleCookies(page)).map(({ path }) => path))).toEqual(new Set(['/tools/mesh/']));
  expect(strays).toEqual([]);
  const logs = [1, 2, 3].map((id) => cluster.read(`node-${id}.log`)).join('');
  for (const hidden of [secret, provider.lastToken.split('.')[2]]) expect(logs).not.toContain(hidden);

  // Only the browser's word for the console's own page stands in for the node's CSRF token.
  const own = { origin, 'x-request-token': 'of another node', 'sec-fetch-site': 'same-origin' };
  const status = async (headers) => (await ask(`${url}/console/logout`, headers, {})).status;
  expect(await status(own)).toBe(204);
  expect(await status({ ...own, 'sec-fetch-site': 'same-site' })).toBe(403);
  expect(await status({ ...own, origin: provider.issuer })).toBe(403);
  expect(await status({ origin, 'sec-fetch-site': 'same-origin' })).toBe(403);
});

test('an outage of the provider stops only new logins, and its new key replaces the old one', async () => {
  const provider = await startProvider();
  await provider.stop();
  const cluster = await start(trusting(provider));
  const [url] = cluster.consoles;
  provider.register(clientAt(url));
  const early = await visit(url);
  await goToProvider(early);
  await expectRefusal(early, provider.issuer);
  await picture(early, 'login-outage');
  await paste(early, cluster.read('tls/admin.token'));
  await early.getByText('as person/admin').waitFor();
  await early.close();

  await provider.resume();
  const ada = await logIn(`${url}/#/backups`, 'ada');
  await provider.stop();
  await ada.reload();
  await ada.getByRole('link', { name: 'person/ada' }).click();
  await ada.getByText('You are person/ada').waitFor();
  expect(await commandWith(cluster, await provider.issue('bob@example.com', CLIENT), 'whoami')).toContain('person/bob');

  // Behind a load balancer, a login may have a key that only another node has fetched.
  provider.rotateKey();
  const [cookie] = await consoleCookies(ada);
  await ada.context().addCookies([{ ...cookie, value: await provider.issue('ada@example.com', CLIENT) }]);
  await ada.getByRole('alert').getByText('cannot be asked').waitFor();
  await ada.waitForResponse('**/console/node');
  expect(await ada.getByRole('banner').textContent()).toContain('as person/ada');
  await ada.context().addCookies([cookie]);

  await provider.resume();
  await logIn(`${url}/#/backups`, 'bob');
  await ada.getByText('Your login has ended').waitFor();
  await ada.getByText('does not list').waitFor();
});
