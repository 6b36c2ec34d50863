// Real nodes, each a process of the command in MESHSTORE_BINARY, on free ports of this machine.

import { execFile, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

export const run = promisify(execFile);

const TLS = `[auth]
tokens = "tls/tokens.toml"
[tls]
ca = "tls/ca.crt"
cert = "tls/node-{node}.crt"
key = "tls/node-{node}.key"`;

/** A new directory, which `remove` deletes. */
export function scratch() {
  const path = mkdtempSync(join(tmpdir(), 'meshstore-'));
  return { path, remove: () => rmSync(path, { recursive: true, force: true }) };
}

const taken = new Set();

/** A free port below those of outgoing connections, so that it is still free when a killed node starts again. */
export async function freeAddress() {
  for (;;) {
    // Each of vitest's two workers has its own ports, since a port is free again until its node listens.
    const port = 20_000 + (Number(process.env.VITEST_POOL_ID ?? 0) % 2) * 6_000 + randomInt(6_000);
    if (taken.has(port)) continue;
    taken.add(port);
    const server = createServer().listen(port, '127.0.0.1');
    const isFree = await once(server, 'listening').then(
      () => true,
      () => false,
    );
    await new Promise((closed) => server.close(closed));
    if (isFree) return `127.0.0.1:${port}`;
  }
}

/** Asks until the answer is truthy, and returns it. */
export async function until(what, ask) {
  for (let attempt = 0; attempt < 1_200; attempt += 1) {
    const answer = await ask();
    if (answer) return answer;
    await sleep(50);
  }
  throw new Error(`gave up waiting for ${what}`);
}

export async function kill(child) {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill('SIGKILL');
  await once(child, 'exit');
}

export class Cluster {
  #binary = resolve(process.env.INIT_CWD ?? '.', process.env.MESHSTORE_BINARY ?? '');
  #home = scratch();
  #nodes = [];

  /** `more` is added to `cluster.toml`, after the table `[tls]`. `prepare` runs before the nodes start. */
  static async start({ size = 1, origins = [], tls = false, more = '', prepare } = {}) {
    if (!process.env.MESHSTORE_BINARY) throw new Error('set MESHSTORE_BINARY to the path of the meshstore command');
    const cluster = new Cluster();
    try {
      await cluster.#configure({ size, origins, tls, more });
      await prepare?.(cluster);
      await Promise.all(cluster.#nodes.map(({ id }) => cluster.restart(id)));
      return cluster;
    } catch (error) {
      await cluster.stop();
      throw error;
    }
  }

  get addresses() {
    return this.#nodes.map((node) => node.client);
  }

  /** For `open`. The deadline is long, because on a busy machine a burst of calls outlasts the default one. */
  get options() {
    return { backend: 'cluster', addresses: this.addresses, deadlineMs: 240_000 };
  }

  /** The URL of each node's console. */
  get consoles() {
    return this.#nodes.map((node) => `http://${node.http}`);
  }

  /** The directory with `cluster.toml`, in which commands run. */
  get directory() {
    return this.#home.path;
  }

  read(file) {
    return readFileSync(join(this.#home.path, file), 'utf8');
  }

  async command(...parameters) {
    const env = { ...process.env, MESHSTORE_ENDPOINTS: this.addresses.join(',') };
    return (await run(this.#binary, parameters, { cwd: this.#home.path, env })).stdout;
  }

  /** Creates a token of the administrator, and returns it once the first node accepts it. */
  async newToken() {
    const token = (await this.command('security', 'token', 'add', 'tls', '--person', 'admin')).trim();
    await until('the new token', () => this.#accepts(token));
    return token;
  }

  /** Returns once the first node refuses the token. */
  async revoke(token) {
    await this.command('security', 'token', 'revoke', 'tls', token.split('_')[1]);
    await until('the revocation', async () => !(await this.#accepts(token)));
  }

  #accepts(token) {
    this.#nodes[0].child.kill('SIGHUP');
    const parameters = ['state', 'list', '--endpoints', this.addresses[0], '--ca', 'tls/ca.crt', '--timeout', '1m'];
    return run(this.#binary, parameters, { cwd: this.#home.path, env: { MESHSTORE_TOKEN: token } }).then(
      () => true,
      () => false,
    );
  }

  /** The id of the leader. */
  leader() {
    return until('a leader', async () => {
      for (const { id, client, child } of this.#nodes) {
        if (child.killed) continue;
        const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' };
        const answer = await fetch(`http://${client}/meshstore.v1.Cluster/Status`, request);
        if ((await answer.json()).role === 'leader') return id;
      }
      return undefined;
    });
  }

  kill(id) {
    return kill(this.#nodes[id - 1].child);
  }

  /** Stops a node without closing its connections, as a broken network does. */
  freeze(id) {
    this.#nodes[id - 1].child.kill('SIGSTOP');
  }

  /** Starts a node that is not running, and waits until it is ready. */
  async restart(id) {
    const node = this.#nodes[id - 1];
    const cwd = this.#home.path;
    const log = openSync(join(cwd, `node-${id}.log`), 'a');
    const parameters = ['serve', '--config', 'cluster.toml', '--node', String(id), '--data', `node-${id}`];
    node.child = spawn(this.#binary, parameters, { cwd, stdio: ['ignore', log, log] });
    await until(`node ${id}`, () => {
      if (node.child.exitCode !== null) throw new Error(`node ${id} has stopped: ${this.read(`node-${id}.log`)}`);
      return fetch(`http://${node.http}/readyz`).then(
        ({ ok }) => ok,
        () => false,
      );
    });
  }

  async stop() {
    await Promise.all(this.#nodes.map(({ child }) => child && kill(child)));
    this.#home.remove();
  }

  async #configure({ size, origins, tls, more }) {
    const lines = [
      '[cluster]',
      'name = "test"',
      '[storage]',
      'reserve_mib = 16',
      // Slower than by default, so that a loaded machine does not cause an election.
      ...(size > 1 ? ['[raft]', 'election_min_ms = 1500', 'election_max_ms = 2500'] : []),
      '[cors]',
      `origins = ${JSON.stringify(origins)}`,
    ];
    for (let id = 1; id <= size; id += 1) {
      const node = { id, client: await freeAddress(), peer: await freeAddress(), http: await freeAddress() };
      lines.push('[[node]]', ...Object.entries(node).map(([name, value]) => `${name} = ${JSON.stringify(value)}`));
      this.#nodes.push(node);
    }
    if (tls) {
      await this.command('security', 'init', 'tls', ...this.#nodes.flatMap(({ id }) => ['--node', `${id}=127.0.0.1`]));
      lines.push(TLS);
    }
    writeFileSync(join(this.#home.path, 'cluster.toml'), [...lines, more].join('\n'));
  }
}
