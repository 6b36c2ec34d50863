// What the tests on PostgreSQL, MongoDB and Redis share.

import { afterAll, beforeAll } from 'vitest';

import { run } from '../support/cluster.js';
import { SERVERS } from '../support/databases.js';

export const BACKENDS = Object.keys(SERVERS);

/** A server of each kind for the tests of a file, by the name of its backend. */
export function useServers() {
  const servers = {};
  beforeAll(async () => {
    for (const backend of BACKENDS) servers[backend] = await SERVERS[backend].start();
  });
  afterAll(() => Promise.all(Object.values(servers).map((server) => server.stop())));
  return servers;
}

/** Runs a module in another process, which must end by itself. Returns what it has printed. */
export async function node(program, environment = {}) {
  const options = { cwd: import.meta.dirname, env: { ...process.env, ...environment } };
  return (await run(process.execPath, ['--input-type=module', '--eval', program], options)).stdout;
}
