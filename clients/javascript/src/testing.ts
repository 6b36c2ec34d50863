// Real nodes for tests, with fault injection: a fixture around `meshstore dev`. For Node.js.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

import type { ClusterOptions } from './options.js';

/** Selects nodes by one id, several ids, or a role. */
export type Nodes = number | readonly number[] | 'leader' | 'follower' | 'followers' | 'all';

/** One side of a partition. */
export type Group = Nodes | 'clients';

export interface StartOptions {
  /** The number of nodes, up to 9. Default: 3. */
  nodes?: number;
  /** Generates certificates and a token, and requires them. */
  tls?: boolean;
  /** Paths of mesh files, manifests or a backup. */
  load?: readonly string[];
  /** Settings of `cluster.toml`, like `{ 'raft.lease_reads': true }`. */
  settings?: Readonly<Record<string, unknown>>;
}

interface Status {
  directory: string;
  endpoints: string[];
  environment: Record<string, string | null>;
}

/**
 * Nodes on free ports, with temporary data, which never outlive this process. A fault is active when its promise resolves, and
 * lasts until `heal`.
 */
export class Cluster {
  readonly #binary: string;
  readonly #stop: () => Promise<unknown>;
  #status: Status;

  private constructor(binary: string, status: Status, stop: () => Promise<unknown>) {
    this.#binary = binary;
    this.#status = status;
    this.#stop = stop;
  }

  /** Starts a cluster with the binary specified by `MESHSTORE_BINARY`, or else with `meshstore` from the `PATH`. */
  static async start(options: StartOptions = {}): Promise<Cluster> {
    const binary = process.env['MESHSTORE_BINARY'] || 'meshstore';
    const supervisor = spawn(binary, ['dev', '--json', '--until-stdin', ...flagsOf(options)]);
    await once(supervisor, 'spawn').catch((cause: unknown) => {
      throw new Error(`cannot run ${binary}; install it, or set MESHSTORE_BINARY`, { cause });
    });
    const ended = once(supervisor, 'exit');
    const errors = text(supervisor.stderr);
    const first = await createInterface(supervisor.stdout)[Symbol.asyncIterator]().next();
    if (first.done) throw failure(await errors);
    return new Cluster(binary, JSON.parse(first.value) as Status, () => {
      supervisor.stdin.destroy();
      return ended;
    });
  }

  /** Where the nodes' data and logs are. */
  get directory(): string {
    return this.#status.directory;
  }

  /** The environment variables that point another process at the cluster. */
  get env(): Record<string, string> {
    const variables = Object.entries(this.#status.environment);
    return Object.fromEntries(variables.filter((pair): pair is [string, string] => pair[1] !== null));
  }

  /** The options for `open`. With `tls` they include the administrator's credentials. */
  get options(): ClusterOptions {
    const { MESHSTORE_CA: ca, MESHSTORE_TOKEN_FILE: token } = this.env;
    const credentials = ca && token ? { tls: { ca: readFileSync(ca) }, token: readFileSync(token, 'utf8') } : {};
    return { backend: 'cluster', addresses: this.#status.endpoints, ...credentials };
  }

  /** Waits for a leader that has a majority, and returns its id. */
  async leader(): Promise<number> {
    return Number(await this.run('leader'));
  }

  /** Isolates one group from all other nodes, or several groups from each other. */
  async partition(...groups: [Group, ...Group[]] | ['halves' | 'bridge' | 'ring']): Promise<void> {
    await this.run('partition', ...groups.map(String));
  }

  /** Nothing that `from` sends reaches `to`. */
  async partitionOneWay(from: Group, to: Group): Promise<void> {
    await this.run('partition', '--one-way', String(from), String(to));
  }

  /** Kills nodes with SIGKILL. */
  async kill(nodes: Nodes): Promise<void> {
    await this.run('kill', String(nodes));
  }

  /** Freezes nodes with SIGSTOP. */
  async pause(nodes: Nodes): Promise<void> {
    await this.run('pause', String(nodes));
  }

  /** Resumes paused nodes. */
  async resume(nodes: Nodes): Promise<void> {
    await this.run('resume', String(nodes));
  }

  /** Restarts nodes one at a time. Running nodes are stopped first. */
  async restart(nodes: Nodes): Promise<void> {
    await this.run('restart', String(nodes));
  }

  /** Adds latency to all traffic to and from the nodes. */
  async delay(nodes: Nodes, byMs: number): Promise<void> {
    await this.run('delay', String(nodes), `${byMs}ms`);
  }

  /** Sets the wall clock of nodes ahead, or back if `byMs` is negative. */
  async skew(nodes: Nodes, byMs: number): Promise<void> {
    await this.run('skew', String(nodes), `${byMs}ms`);
  }

  /** Adds latency to each disk sync on the nodes. */
  async slowDisk(nodes: Nodes, byMs: number): Promise<void> {
    await this.run('slow-disk', String(nodes), `${byMs}ms`);
  }

  /** Simulates a full disk on the nodes. */
  async fillDisk(nodes: Nodes = 'all'): Promise<void> {
    await this.run('fill-disk', String(nodes));
  }

  /** Delays applying committed writes on the nodes by up to the given duration. */
  async lag(nodes: Nodes, byMs: number): Promise<void> {
    await this.run('lag', String(nodes), `${byMs}ms`);
  }

  /** Makes nodes execute writes but drop the given percentage of responses. */
  async dropAnswers(nodes: Nodes = 'all', percent = 100): Promise<void> {
    await this.run('drop-answers', String(nodes), `--percent=${percent}`);
  }

  /** Adds a voter, and returns its id. */
  async add(): Promise<number> {
    const { nodes } = JSON.parse(await this.run('add', '--json')) as { nodes: [number] };
    await this.#refresh();
    return nodes[0];
  }

  /** Removes a node permanently. */
  async remove(node: number | 'leader' | 'follower'): Promise<void> {
    await this.run('remove', String(node));
    await this.#refresh();
  }

  /** Clears all faults, starts the nodes that are down, and waits until all are ready. */
  async heal(): Promise<void> {
    await this.run('heal');
  }

  /** Injects faults on a seeded schedule while `body` runs, and then heals the cluster. If it throws, the timeline is printed. */
  async chaos<T>(seed: number, body: () => Promise<T>): Promise<T> {
    await this.run('chaos', `--seed=${seed}`);
    try {
      return await body();
    } catch (error) {
      process.stderr.write(`The timeline of the cluster:\n${await this.run('timeline')}`);
      throw error;
    } finally {
      await this.heal();
    }
  }

  /** Runs any command of `meshstore dev` on this cluster, such as `timeline`, and returns its output. */
  run(...words: string[]): Promise<string> {
    return new Promise((resolve, reject) => {
      execFile(
        this.#binary,
        ['dev', `--cluster=${this.directory}`, ...words],
        { maxBuffer: Infinity },
        (error, stdout, stderr) => {
          if (error) reject(failure(stderr || error.message));
          else resolve(stdout);
        },
      );
    });
  }

  /** Kills the nodes, and deletes their data. */
  async stop(): Promise<void> {
    await this.#stop();
  }

  async #refresh(): Promise<void> {
    this.#status = JSON.parse(await this.run('status', '--json')) as Status;
  }
}

/** The CLI validates the values. */
function flagsOf({ nodes = 3, tls, load = [], settings = {}, ...others }: StartOptions): string[] {
  const [unknown] = Object.keys(others);
  if (unknown) throw new TypeError(`there is no option ${unknown}; there are nodes, tls, load and settings`);
  return [
    `--nodes=${nodes}`,
    ...(tls ? ['--tls'] : []),
    ...[load].flat().map((path) => `--load=${path}`),
    ...Object.entries(settings).map(([name, value]) => `--set=${name}=${JSON.stringify(value)}`),
  ];
}

/** The error of a failed command, which it wrote in JSON or as text. */
function failure(stderr: string): Error {
  const json = stderr.startsWith('{') ? (JSON.parse(stderr) as { error: { message: string } }) : undefined;
  return new Error(`meshstore dev: ${json?.error.message ?? stderr.trim().replace(/^error: /, '')}`);
}
