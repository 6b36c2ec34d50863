// What the tests on PostgreSQL, MongoDB and Redis share.

import { format } from 'node:util';

import { afterAll, beforeAll, onTestFinished, vi } from 'vitest';

import { run } from '../support/cluster.js';
import { SERVERS } from '../support/databases.js';

export const BACKENDS = Object.keys(SERVERS);

/** A server of each kind for the tests of a file, by the name of its backend. */
export function useServers(backends = BACKENDS) {
  const servers = {};
  beforeAll(async () => {
    for (const backend of backends) servers[backend] = await SERVERS[backend].start();
  });
  afterAll(() => Promise.all(Object.values(servers).map((server) => server.stop())));
  return servers;
}

/** An array that receives the warnings of the current test. */
export function captureWarnings() {
  const warnings = [];
  const spy = vi.spyOn(console, 'warn').mockImplementation((...parts) => warnings.push(format(...parts)));
  onTestFinished(() => spy.mockRestore());
  return warnings;
}

/** Runs a module in another process, which must end by itself. Returns what it has printed. */
export async function node(program, environment = {}) {
  const options = { cwd: import.meta.dirname, env: { ...process.env, ...environment } };
  return (await run(process.execPath, ['--input-type=module', '--eval', program], options)).stdout;
}
