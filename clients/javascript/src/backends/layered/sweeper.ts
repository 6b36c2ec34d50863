// Removes what nobody can read any more: expired values, the data of cleared namespaces, and the old end of the undo log.
// Every process with an open store sweeps. Each step may be repeated, interrupted, or made by two of them at once.

import type { Database, Range } from './database.js';
import { Deadline } from './deadline.js';
import { below, EXPIRIES, GARBAGE, HOLDS, LOG, numberIn, PAST, RETIRED, textIn, withPrefix } from './records/layout.js';
import { RETENTION_MS } from './records/log.js';
import { scanDatabase } from './records/view.js';
import type { Tables } from './tables.js';
import type { Writer } from './writer.js';

const INTERVAL_MS = 5_000;
/** How long `stop` lets a sweep continue, so that short-lived processes clean up, too. */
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
      await this.#removeRange(withPrefix(textIn(key, GARBAGE, 0)));
      await this.#remove([key]);
    }
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Deadline.run(GRACE_MS, async () => this.#sweeping).catch(() => undefined);
  }

  #start(): void {
    // Nobody waits for a sweep, and the next one does what this one could not.
    this.#sweeping ??= this.#sweep()
      .catch(() => undefined)
      .finally(() => (this.#sweeping = undefined));
  }

  async #sweep(): Promise<void> {
    const { nowMs } = await this.#database.get([]);
    await this.removeGarbage();
    await this.#trimLog(nowMs);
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

  async #trimLog(nowMs: bigint): Promise<void> {
    const held = await this.#oldestHold(nowMs);
    for await (const keys of scanDatabase(this.#database, held === undefined ? withPrefix(LOG) : below(LOG, held))) {
      const firstRecent = keys.findIndex((key) => numberIn(key, LOG, 1) + RETENTION_MS > nowMs);
      const old = firstRecent < 0 ? keys : keys.slice(0, firstRecent);
      const last = old.at(-1);
      if (last !== undefined) await this.#removeUndoData(numberIn(last, LOG, 0));
      await this.#remove(old);
      if (firstRecent >= 0) return;
    }
  }

  /** Removes what only snapshots up to this revision need. */
  async #removeUndoData(revision: bigint): Promise<void> {
    await this.#removeRange(below(PAST, revision + 1n));
    for await (const keys of scanDatabase(this.#database, below(RETIRED, revision + 1n))) {
      await this.#remove(keys.map((key) => textIn(key, RETIRED, 1)));
      await this.#remove(keys);
    }
  }

  /** The oldest revision that somebody still reads. Removes the holds that have ended on the way. */
  async #oldestHold(nowMs: bigint): Promise<bigint | undefined> {
    const hasEnded = (key: string): boolean => numberIn(key, HOLDS, 1) <= nowMs;
    for await (const keys of scanDatabase(this.#database, withPrefix(HOLDS))) {
      await this.#remove(keys.filter(hasEnded));
      const oldest = keys.find((key) => !hasEnded(key));
      if (oldest !== undefined) return numberIn(oldest, HOLDS, 0);
    }
    return undefined;
  }

  async *#keys(range: Range): AsyncGenerator<string, void> {
    for await (const keys of scanDatabase(this.#database, range)) yield* keys;
  }

  async #removeRange(range: Range): Promise<void> {
    for await (const keys of scanDatabase(this.#database, range)) await this.#remove(keys);
  }

  async #remove(keys: string[]): Promise<void> {
    if (keys.length > 0) await this.#database.write(new Map(keys.map((key) => [key, undefined])));
  }
}
