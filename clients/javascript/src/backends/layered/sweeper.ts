// Removes data that is no longer readable: expired values, the data of cleared namespaces, and old undo log entries.
// Every process with an open store sweeps. Each step may be repeated, interrupted, or run by two processes at once.

import type { Database, Range } from './database.js';
import { Deadline } from './deadline.js';
import { below, EXPIRIES, GARBAGE, textIn, withPrefix } from './records/layout.js';
import { removeKeys, removeRange, trimByAge } from './records/trim.js';
import { scanDatabase } from './records/view.js';
import type { Tables } from './tables.js';
import type { Writer } from './writer.js';

const INTERVAL_MS = 5_000;
/** How long `stop` lets a sweep or a trim continue, so that short-lived processes clean up, too. */
const GRACE_MS = 1_000;

export class Sweeper {
  readonly #database: Database;
  readonly #writer: Writer;
  readonly #deadlineMs: number;
  readonly #timer: ReturnType<typeof setInterval>;
  #sweeping: Promise<unknown> | undefined;

  constructor(database: Database, writer: Writer, deadlineMs: number) {
    this.#database = database;
    this.#writer = writer;
    this.#deadlineMs = deadlineMs;
    this.#timer = setInterval(() => this.#start(), INTERVAL_MS);
    // In a browser the timer is a number.
    this.#timer.unref?.();
    this.#start();
  }

  /** Removes the data of namespaces that were cleared or deleted. */
  async removeGarbage(): Promise<void> {
    for await (const key of this.#keys(withPrefix(GARBAGE))) {
      // Only after this read is the commit that wrote the marker guaranteed to be fully visible.
      await this.#database.get([]);
      await removeRange(this.#database, withPrefix(textIn(key, GARBAGE, 0)));
      await removeKeys(this.#database, [key]);
    }
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Deadline.run(GRACE_MS, () => Promise.all([this.#sweeping, this.#writer.trimmed()])).catch(() => undefined);
  }

  #start(): void {
    // Errors are ignored: no caller awaits a sweep, and the next sweep picks up the remaining work.
    this.#sweeping ??= this.#sweep()
      .catch(() => undefined)
      .finally(() => (this.#sweeping = undefined));
  }

  async #sweep(): Promise<void> {
    const { nowMs } = await this.#database.get([]);
    await this.removeGarbage();
    await trimByAge(this.#database, nowMs);
    for await (const key of this.#keys(below(EXPIRIES, nowMs + 1n))) {
      await this.#removeExpired(textIn(key, EXPIRIES, 1));
    }
  }

  async #removeExpired(namespace: string): Promise<void> {
    const work = async (tables: Tables): Promise<boolean> => (await tables.table(namespace)).removeExpired();
    const write = { work, footprints: [{ namespace }], makesRoom: true };
    let hasMore = true;
    while (hasMore) {
      hasMore = (await Deadline.run(this.#deadlineMs, (deadline) => this.#writer.write({ ...write, deadline }))).result;
    }
  }

  async *#keys(range: Range): AsyncGenerator<string, void> {
    for await (const keys of scanDatabase(this.#database, range)) yield* keys;
  }
}
