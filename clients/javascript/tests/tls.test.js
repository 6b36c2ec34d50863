import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';

import { InvalidArgument, open, PermissionDenied, Unauthenticated } from 'meshstore';
import { afterAll, expect, test } from 'vitest';

import { CLIENTS, take } from './support/backends.js';
import { Cluster } from './support/cluster.js';

let token;
const cluster = await Cluster.start({
  tls: true,
  prepare: async (unstarted) =>
    (token = await unstarted.command('security', 'token', 'add', 'tls', '--service', 'shop')),
});
afterAll(() => cluster.stop());

const base = { ...cluster.options, tls: { ca: cluster.read('tls/ca.crt') } };
const path = (name) => join(cluster.directory, 'tls', name);
const everything = (value) => inspect(value, { depth: null, showHidden: true });

test('a service has its own collections, and nothing that was not granted', async () => {
  const storage = await open({ ...base, token });
  expect(await storage.collection('orders').declare()).toBe(true);
  expect(await storage.collection('shop.orders').count({})).toBe(0);
  const denied = await storage.set('k', 1);
  expect(denied.error).toBeInstanceOf(PermissionDenied);
  expect(everything([storage, denied]) + JSON.stringify(storage)).not.toContain(token.trim());
  await storage.close();
});

test('a certificate names the writer', async () => {
  const tls = { ...base.tls, cert: Buffer.from(cluster.read('tls/admin.crt')), key: cluster.read('tls/admin.key') };
  const storage = await open({ backend: 'cluster', url: `meshstore://${cluster.addresses[0]}/?deadline=30s`, tls });
  await storage.set('k', 1);
  expect((await storage.get('k')).info.principal).toBe('person/admin');
  expect(everything(storage)).not.toContain('PRIVATE KEY');
  await storage.close();
});

test('calls and watches follow a token file', async () => {
  const tokenFile = path('rotating.token');
  const first = await cluster.newToken();
  writeFileSync(tokenFile, first);
  const storage = await open({ ...base, tokenFile });
  const values = storage.namespace('rotation');
  const watch = values.watch();
  await watch.started;
  await values.set('k', 1);
  writeFileSync(tokenFile, await cluster.newToken());
  await cluster.revoke(first);
  await values.set('k', 2);
  expect((await take(watch, 2)).map(({ value }) => value)).toEqual([1, 2]);
  await storage.close();
});

test('certificates come from files, and nodes must have the serverId', async () => {
  const options = {
    ...cluster.options,
    tlsFiles: { ca: path('ca.crt'), cert: path('admin.crt'), key: path('admin.key') },
  };
  const storage = await open(options);
  expect(await storage.whoami()).toMatchObject({
    principal: 'person/admin',
    method: 'certificate',
    expiresAt: expect.any(Date),
  });
  await storage.close();
  await expect(open({ ...options, serverId: 'spiffe://prod/node/*' })).rejects.toThrow('it is for meshstore://node/1');
});

test.each([
  ['a token as tokenFile', InvalidArgument, 'native', { ...base, tokenFile: 'hush-hush' }],
  ['two tokens', InvalidArgument, 'native', { ...base, token: 'hush-hush', tokenFile: path('admin.token') }],
  ['getToken in Node.js', InvalidArgument, 'native', { ...base, getToken: () => 'hush-hush' }],
  ['getToken without https', InvalidArgument, 'connect', { ...cluster.options, getToken: () => 'hush-hush' }],
  ['a file in a browser', InvalidArgument, 'connect', { ...cluster.options, tokenFile: 'hush-hush' }],
  ['a serverId without TLS', InvalidArgument, 'connect', { ...cluster.options, serverId: 'spiffe://prod/node/*' }],
  ['a wrong token', Unauthenticated, 'native', { ...base, token: 'hush-hush' }],
  ['a token that is no header', InvalidArgument, 'native', { ...base, token: 'hush-hush\nx' }],
  ['a token without TLS', InvalidArgument, 'native', { ...base, tls: undefined, token: 'hush-hush' }],
  ['a token without https', InvalidArgument, 'connect', { ...base, tls: undefined, token: 'hush-hush' }],
  [
    'a token in the url',
    InvalidArgument,
    'native',
    { backend: 'cluster', url: `meshstore://hush-hush@${cluster.addresses[0]}` },
  ],
  ['a key without its certificate', InvalidArgument, 'native', { ...base, tls: { ...base.tls, key: 'hush-hush' } }],
  [
    'a path instead of a certificate',
    InvalidArgument,
    'native',
    { ...base, tls: { ca: 'ca.crt' }, token: 'hush-hush' },
  ],
])('%s is refused, and not shown', async (_, kind, client, options) => {
  const error = await CLIENTS[client](options).catch((thrown) => thrown);
  expect(error).toBeInstanceOf(kind);
  expect(everything(error)).not.toContain('hush-hush');
});
