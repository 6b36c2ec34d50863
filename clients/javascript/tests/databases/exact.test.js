// Large integers, dates and other languages' values on PostgreSQL, MongoDB and Redis.

import { open } from 'meshstore';
import { afterAll, beforeAll, describe } from 'vitest';

import { testExactValues } from '../support/exact.js';
import { BACKENDS, useServers } from './support.js';

const servers = useServers();

describe.each(BACKENDS)('%s', (backend) => {
  let storage;
  beforeAll(async () => {
    storage = await open(servers[backend].newStore());
  });
  afterAll(() => storage?.close());

  testExactValues(() => storage);
});
