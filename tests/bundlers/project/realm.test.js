// Jest runs a test in a realm of its own, whose Date, Object, Map and Error are not those of Node.js and the native module.

const { statSync } = require('node:fs');

const { AlreadyExists, open } = require('meshstore');
const { Cluster } = require('meshstore/testing');

jest.setTimeout(300_000);

describe.each(['memory', 'cluster'])('%s', (backend) => {
  let cluster, storage;
  beforeAll(async () => {
    cluster = backend === 'cluster' ? await Cluster.start({ nodes: 1 }) : undefined;
    storage = await open(cluster ? { ...cluster.options, service: 'app', deadlineMs: 240_000 } : { backend });
  });
  afterAll(async () => {
    await storage?.close();
    await cluster?.stop();
  });

  test("values of both realms go in, and come back as the test's own", async () => {
    const values = storage.namespace();
    const { mtime } = statSync(__filename);
    expect(mtime).not.toBeInstanceOf(Date);
    await values.set('json', structuredClone({ times: [mtime] }));
    await values.set('bytes', Buffer.from([1, 2]));
    expect(await values.get('json')).toStrictEqual({ times: [new Date(mtime)] });
    expect(await values.getMany(['bytes'])).toStrictEqual(new Map([['bytes', new Uint8Array([1, 2])]]));
    expect(await storage.set('k', 1)).toStrictEqual({ success: true, version: 1, revision: expect.any(BigInt) });
  });

  test('errors have their classes, and signals work', async () => {
    const users = storage.collection('users', { signal: new AbortController().signal });
    await users.declare();
    await users.insert({ _id: 'ada' });
    await expect(users.insert({ _id: 'ada' })).rejects.toThrow(AlreadyExists);
    await expect(users.count({}, { signal: AbortSignal.abort('stop') })).rejects.toBe('stop');
  });
});

test('the package can be loaded again, as for the next test file', async () => {
  jest.resetModules();
  const storage = await require('meshstore').open({ backend: 'memory' });
  expect((await storage.set('k', 1)).success).toBe(true);
  await storage.close();
});
