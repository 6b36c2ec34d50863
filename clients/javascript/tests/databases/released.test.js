// The stores that the releases wrote in PostgreSQL, MongoDB and Redis.

import { describe, expect, test } from 'vitest';

import { openForTest } from '../support/backends.js';
import { fixture, recordedContent, RELEASES } from '../support/fixtures.js';
import { AFTER_WRITING, contentOf, continueWriting } from '../support/released.js';
import { BACKENDS, useServers } from './support.js';

describe.each(RELEASES)('the store of %s', (release) => {
  // Each release needs its own servers, since all dumps have the same name.
  const servers = useServers();

  test.each(BACKENDS)('in %s is read, swept and written', async (backend) => {
    const server = servers[backend];
    const options = { ...server.newStore(), name: 'released' };
    await server.restore(options.name, String(fixture(release, `${backend}.dump`)));
    const keys = (pattern) => server.keysOf(options.name).then((all) => all.filter((key) => pattern.test(key)));
    const [obsolete, contents] = [/^h\/|^r\/|\/expired$/, /^d\/\w+\/c\//];
    expect(await keys(obsolete)).toHaveLength(4);
    expect(await keys(contents)).toHaveLength(2);

    const storage = await openForTest(options);
    expect(await contentOf(storage)).toMatchObject(recordedContent(release, backend));
    await expect.poll(() => keys(obsolete), { interval: 200, timeout: 120_000 }).toEqual([]);
    expect(await keys(contents)).toHaveLength(1);
    expect(await contentOf(storage)).toMatchObject(recordedContent(release, backend));
    expect(await continueWriting(storage)).toEqual(AFTER_WRITING);
    expect(await contentOf(await openForTest(options))).toEqual(await contentOf(storage));
  });
});
