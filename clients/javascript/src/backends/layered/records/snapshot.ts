// The records as they were at one head. A snapshot reads what the database has now, and reverts what the undo log says was
// changed since. It holds no lock and no connection. If the log no longer reaches back to it, it throws `ViewTooOld`.

import { ViewTooOld } from '../../../errors.js';
import { revisionOf, type Database, type Head, type Range, type Reading } from '../database.js';
import { Draft } from './draft.js';
import { dataPrefixOf, GARBAGE, HOLDS, keyOf, MARK } from './layout.js';
import { commitAfter, commitsBetween, pastKey, RETENTION_MS } from './log.js';
import { chunks, overridden, readSlice, type Slice, type View } from './view.js';

/** How many snapshots a process caches for pagination. Evicted ones are rebuilt from the log. */
const KEPT_SNAPSHOTS = 16;

/** The snapshot, draft and time that a call operates on. */
export interface Workspace {
  snapshot: Snapshot;
  draft: Draft;
  /** The time that decides which values have expired. */
  nowMs: bigint;
}

export class Snapshot implements View {
  readonly head: Head;
  readonly revision: bigint;
  readonly #database: Database;
  /** For each record changed since the snapshot: the key of its previous value, or `undefined` if it had none. */
  readonly #pastKeys = new Map<string, string | undefined>();
  /** The prefixes of the namespaces cleared since the snapshot. The log does not keep their records. */
  readonly #cleared = new Set<string>();
  /** The heads whose undo log entries this snapshot has processed. `#newest` is the last of them. */
  readonly #followed: Set<Head>;
  #newest: Head;
  #following: Promise<unknown> = Promise.resolve();
  #keptUntilMs: bigint | undefined;

  constructor(database: Database, head: Head) {
    this.head = head;
    this.revision = revisionOf(head);
    this.#database = database;
    this.#followed = new Set([head]);
    this.#newest = head;
  }

  /** Whether a later commit is known. */
  get isOutdated(): boolean {
    return this.#newest !== this.head;
  }

  async get(keys: string[]): Promise<(Uint8Array | undefined)[]> {
    const values: (Uint8Array | undefined)[] = [];
    for (const some of chunks(keys)) values.push(...(await this.#getSome(some)));
    return values;
  }

  async firstKeys(range: Range): Promise<Slice> {
    const slice = await readSlice(this.#database, range);
    await this.#catchUp(await this.#database.get([]));
    this.#checkNotCleared(range.from);
    return overridden(slice, this.#pastKeys);
  }

  /** Writes a hold, which makes all processes keep the log from this revision on until `untilMs`. */
  async hold(untilMs: bigint): Promise<void> {
    await this.#database.write(new Map([[keyOf(HOLDS, this.revision, untilMs), MARK]]));
    this.#keptUntilMs = untilMs;
  }

  async #getSome(keys: string[]): Promise<(Uint8Array | undefined)[]> {
    const reading = await this.#database.get(keys);
    await this.#catchUp(reading);
    keys.forEach((key) => this.#checkNotCleared(key));
    const values = keys.map((key, index) => (this.#pastKeys.has(key) ? undefined : reading.values[index]));
    const pastKeys = keys.map((key) => this.#pastKeys.get(key));
    const needed = pastKeys.filter((key) => key !== undefined);
    if (needed.length === 0) return values;
    const past = (await this.#database.get(needed)).values;
    if (past.includes(undefined)) throw viewTooOld(this.revision);
    return values.map((value, index) => (pastKeys[index] === undefined ? value : past.shift()));
  }

  async #catchUp({ head, nowMs }: Reading): Promise<void> {
    const following = this.#following.then(() => this.#follow(head));
    this.#following = following.catch(() => undefined);
    await following;
    if (this.#keptUntilMs !== undefined && this.#keptUntilMs - nowMs < RETENTION_MS / 2n) {
      await this.hold(nowMs + RETENTION_MS);
    }
  }

  async #follow(head: Head): Promise<void> {
    if (this.#followed.has(head)) return;
    for await (const entry of commitsBetween(this.#database, revisionOf(this.#newest), revisionOf(head))) {
      if (entry.parent !== this.#newest) break;
      entry.createdKeys.forEach((key) => this.#noteChange(key, undefined));
      entry.replacedKeys.forEach((key, position) => this.#noteChange(key, pastKey(entry, position)));
      this.#keptUntilMs ??= entry.timeMs + RETENTION_MS;
      this.#newest = entry.head;
      this.#followed.add(entry.head);
    }
    if (this.#newest !== head) throw viewTooOld(this.revision);
  }

  #noteChange(key: string, past: string | undefined): void {
    if (key.startsWith(GARBAGE)) this.#cleared.add(key.slice(GARBAGE.length));
    if (!this.#pastKeys.has(key)) this.#pastKeys.set(key, past);
  }

  #checkNotCleared(key: string): void {
    if (this.#cleared.has(dataPrefixOf(key))) throw viewTooOld(this.revision);
  }
}

export class Snapshots {
  readonly #database: Database;
  /** An LRU cache, least recently used first. */
  readonly #kept = new Map<Head, Snapshot>();
  #latest: Snapshot | undefined;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Returns a workspace at the newest head. `keys` are prefetched in the same request. */
  async newest(keys: string[] = []): Promise<Workspace> {
    const { head, values, isExact, nowMs } = await this.#database.get(keys);
    // Calls that begin at the same head share a snapshot, so the log is read once. An outdated head can become the
    // newest again if the database has lost data.
    const snapshot =
      this.#latest?.head === head && !this.#latest.isOutdated ? this.#latest : new Snapshot(this.#database, head);
    this.#latest = snapshot;
    const known = new Map(isExact ? keys.map((key, index) => [key, values[index]]) : []);
    return { snapshot, draft: new Draft(snapshot, known), nowMs };
  }

  async atRevision(revision: bigint): Promise<Workspace> {
    const { head, nowMs } = await this.#database.get([]);
    const found = revisionOf(head) === revision ? head : (await commitAfter(this.#database, revision))?.parent;
    if (found === undefined) throw viewTooOld(revision);
    return this.at(found, nowMs);
  }

  /** Returns a workspace at a head that this or another process has read before. */
  at(head: Head, nowMs: bigint): Workspace {
    const snapshot = this.#kept.get(head) ?? new Snapshot(this.#database, head);
    this.keep(snapshot);
    return { snapshot, draft: new Draft(snapshot), nowMs };
  }

  /** Remembers a snapshot that will probably be read again. */
  keep(snapshot: Snapshot): void {
    this.#kept.delete(snapshot.head);
    this.#kept.set(snapshot.head, snapshot);
    for (const head of this.#kept.keys()) if (this.#kept.size > KEPT_SNAPSHOTS) this.#kept.delete(head);
  }
}

export function viewTooOld(revision: bigint): ViewTooOld {
  return new ViewTooOld(`revision ${revision} is no longer readable; start the list again without a cursor`);
}
