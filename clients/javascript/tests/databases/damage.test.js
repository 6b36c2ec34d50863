// Somebody else removes a part of a store. The errors name the cause, and their advice works.

import { open } from 'meshstore';
import { beforeEach, describe, expect, test } from 'vitest';

import { numbered, openForTest } from '../support/backends.js';
import { run } from '../support/cluster.js';
import { codeBlocks } from '../support/markdown.js';
import { captureWarnings, useServers } from './support.js';

const servers = useServers();
const unavailable = (pattern) => ({ name: 'Unavailable', message: expect.stringMatching(pattern) });

/** A store with the value 1 under `k`. */
async function filledStore(backend, settings = {}) {
  const options = { ...servers[backend].newStore(), ...settings };
  const values = (await openForTest(options)).namespace();
  await values.set('k', 1);
  return { options, name: options.name, values };
}

async function expectCallsToFail(values, pattern) {
  for (const call of [() => values.get('k'), () => values.list(), () => values.set('k', 2)]) {
    await expect(call()).rejects.toMatchObject(unavailable(pattern));
  }
}

async function expectNewStore(options, values) {
  await openForTest(options);
  await values.set('new', 1);
  expect(await values.list()).toEqual(['new']);
}

describe('postgresql', () => {
  const send = (statement) => servers.postgresql.send(statement);

  test('TRUNCATE', async () => {
    const { options, name, values } = await filledStore('postgresql');
    await send(`TRUNCATE ${name}`);
    const cause = new RegExp(`"${name}" was emptied by TRUNCATE or DELETE; .* drop it and open the store again`);
    await expectCallsToFail(values, cause);
    await expect(open(options)).rejects.toMatchObject(unavailable(cause));
    await send(`DROP TABLE ${name}`);
    await expectCallsToFail(values, /was dropped or renamed; .* open the store again/);
    await expectNewStore(options, values);
  });

  test('a deleted head', async () => {
    const { name, values } = await filledStore('postgresql');
    await send(`DELETE FROM ${name} WHERE key = ''`);
    await expectCallsToFail(values, /has lost rows to TRUNCATE or DELETE/);
  });

  test('a dropped primary key', async () => {
    const { name, values } = await filledStore('postgresql');
    await send(`ALTER TABLE ${name} DROP CONSTRAINT ${name}_pkey`);
    const error = await values.set('k', 2).catch((thrown) => thrown);
    expect(error).toMatchObject(unavailable(/the primary key .* was dropped/));
    await send(/ALTER TABLE [^:]*/.exec(error.message)[0]);
    expect(await values.increment('k')).toBe(2);
  });

  test('a table of the same shape with other rows is not called damaged', async () => {
    await send("CREATE TABLE similar_table AS SELECT 'a'::bytea AS key, 'b'::bytea AS value");
    const opening = open({ ...servers.postgresql.newStore(), name: 'similar_table' });
    await expect(opening).rejects.toThrow('belongs to another program');
  });
});

describe('mongodb', () => {
  const onCollection = (name, work) => servers.mongodb.use((database) => work(database.collection(name)));

  test('a dropped index', async () => {
    const { options, name, values } = await filledStore('mongodb');
    await onCollection(name, (collection) => collection.dropIndexes());
    await expectCallsToFail(
      values,
      new RegExp(`the index key_1 of the collection ${name} was dropped; open the store`),
    );
    await openForTest(options);
    expect(await values.increment('k')).toBe(2);
  });

  test.each(['deleteMany', 'drop'])('%s', async (method) => {
    const { options, name, values } = await filledStore('mongodb');
    await onCollection(name, (collection) => collection[method]({}));
    await expectCallsToFail(values, /was dropped, or its documents were deleted/);
    await expectNewStore(options, values);
  });
});

describe('redis', () => {
  const EVICTED = /Redis ran out of memory and evicted keys under maxmemory-policy allkeys-lru/;
  const send = (...command) => servers.redis.send(...command);
  const limit = (maxmemory) => send('CONFIG', 'SET', 'maxmemory', maxmemory, 'maxmemory-policy', 'allkeys-lru');

  beforeEach(async () => {
    await limit('0');
    await send('FLUSHALL');
    await send('CONFIG', 'RESETSTAT');
  });

  test('more data than memory', async () => {
    const warnings = captureWarnings();
    const { values } = await filledStore('redis');
    await limit('4mb');
    const errors = [];
    for (const { key, value } of numbered(100, () => 'x'.repeat(100_000))) {
      await values.set(key, value).catch(({ message }) => errors.push(message));
    }
    // Redis chooses which key goes first, and whether the other follows.
    await expect
      .poll(() => [...errors, ...warnings], { timeout: 60_000 })
      .toContainEqual(expect.stringMatching(EVICTED));
  });

  test('both keys evicted', async () => {
    const warnings = captureWarnings();
    const { name, values } = await filledStore('redis');
    await limit('1');
    await expect.poll(() => send('DBSIZE'), { timeout: 60_000 }).toBe(0);
    await limit('8mb');
    expect(await values.increment('k', 5)).toBe(5);
    const loss = new RegExp(`the store ${name} went back from revision 1 to 0: ${EVICTED.source}`);
    await expect.poll(() => warnings, { timeout: 60_000 }).toEqual([expect.stringMatching(loss)]);
  });

  test('FLUSHALL', async () => {
    const warnings = captureWarnings();
    const values = (await openForTest(servers.redis.newStore())).namespace();
    await values.set('k', 1);
    await send('FLUSHALL');
    expect(await values.list()).toEqual([]);
    await expect.poll(() => warnings, { timeout: 60_000 }).toEqual([expect.stringContaining('it was flushed')]);
  });

  test('the records missing after an eviction', async () => {
    await send('SET', 'theirs', '1');
    await limit('1');
    await expect.poll(() => send('DBSIZE'), { timeout: 60_000 }).toBe(0);
    await limit('8mb');
    captureWarnings();
    const { options, name, values } = await filledStore('redis', { allowEviction: true });
    await send('DEL', `{${name}}:records`);
    const cause = new RegExp(`:records is missing: ${EVICTED.source}.* delete \\{${name}\\}:order`);
    await expectCallsToFail(values, cause);
    await expect(open(options)).rejects.toMatchObject(unavailable(cause));
    await send('DEL', `{${name}}:order`);
    await expectNewStore(options, values);
  });

  test('the order missing, and rebuilt as the guide says', async () => {
    const { name, values } = await filledStore('redis');
    await send('DEL', `{${name}}:order`);
    await expectCallsToFail(values, /:order is missing: it was evicted or deleted; the values .* are intact/);
    const [{ code }] = codeBlocks(new URL('../../../../docs/guides/backends.md', import.meta.url), 'sh');
    const env = { ...process.env, REDIS_URL: servers.redis.url() };
    await run('sh', ['-c', code.replaceAll('{meshstore}', `{${name}}`)], { env });
    expect([await values.list(), await values.increment('k')]).toEqual([['k'], 2]);
  });
});
