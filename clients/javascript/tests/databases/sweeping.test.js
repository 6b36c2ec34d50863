// What has expired or was replaced leaves the database. The undo log is kept for a minute, so these tests wait side by side.

import { open } from 'meshstore';
import { test } from 'vitest';

import { numbered } from '../support/backends.js';
import { BACKENDS, useServers } from './support.js';

const servers = useServers();

test.concurrent.for(BACKENDS)('%s keeps only what can still be read', async (backend, { expect, onTestFinished }) => {
  const server = servers[backend];
  const options = server.newStore();
  const [swept, held] = [await open(options), await open(server.newStore())];
  onTestFinished(() => Promise.all([swept.close(), held.close()]));
  const large = 'x'.repeat(100_000);

  await held.set('k', large);
  const { transactionId } = await held.transactions.begin({ timeoutMs: 300_000 });
  await held.set('k', 'newer');

  const values = swept.namespace();
  await values.setMany(numbered(2, () => large));
  const { nextCursor: cursor } = await values.listPage({ limit: 1 });
  await values.delete('k0001');
  await values.set('k0000', 'replaced before it expires', { ttlMs: 20_000 });
  await values.set('k0000', large);
  await values.setMetadata('k0000', { kept: true });
  const cache = swept.namespace('cache');
  await cache.setMany(numbered(700).map((entry) => ({ ...entry, ttlMs: 1 })));
  await cache.set('large', large, { ttlMs: 6_000 });

  const records = async () =>
    (await server.keysOf(options.name)).map((key) => key.replaceAll(/[0-9a-f]{16}/g, '*')).toSorted();
  await expect
    .poll(records, { interval: 2_000, timeout: 280_000 })
    .toEqual(['d/*/c/*', 'd/*/v/k0000', 'n/cache', 'n/default']);
  expect([await values.get('k0000'), await cache.count()]).toEqual([large, 0]);
  await expect(values.listPage({ cursor })).rejects.toMatchObject({ name: 'ViewTooOld' });
  expect((await held.get('k', { transactionId })).data).toBe(large);
});
