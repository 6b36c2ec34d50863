// The interface that PostgreSQL, MongoDB, Redis and IndexedDB implement: records in the order of their keys, and a commit that is
// a compare-and-swap of the head. The rest of this folder builds the storage contract on it.

import { Unavailable, type MeshstoreError } from '../../errors.js';

/** Identifies a state of the store, like a git commit: `format:revision:random`. Opaque to the database. */
export type Head = string;

/** The head of a store that was never written. */
export const EMPTY_HEAD: Head = 'meshstore1:0:0';

/** The new values of records. `undefined` deletes one. Keys are not empty, and may contain any character. */
export type Changes = ReadonlyMap<string, Uint8Array | undefined>;

/** The keys from `from` (inclusive) to `to` (exclusive), in UTF-8 byte order. */
export interface Range {
  from: string;
  to: string;
}

export interface Reading {
  /** In the order of the request. */
  values: (Uint8Array | undefined)[];
  /** The head at or after the time the values were read. */
  head: Head;
  /** Whether the values are known to be exactly as of `head`. */
  isExact: boolean;
  /** The database's clock, which all processes share. */
  nowMs: bigint;
}

export interface Commit {
  parent: Head;
  head: Head;
  changes: Changes;
  /** The commit deletes data, so even a full database should accept it. */
  makesRoom: boolean;
}

/** What `open` learns about the database. */
export interface Properties {
  isDurable: boolean;
  /** The maximum size of the undo log. Without one, only its age is limited. */
  maxLogBytes?: bigint;
}

/**
 * Reads need no isolation. They must reflect every commit up to the last head that `get` returned, and may return
 * anything for keys that later commits change. Methods throw their driver's errors, never retry, and reconnect on the
 * next call.
 */
export interface Database {
  readonly name: string;

  /** Connects, and creates an empty store if there is none. */
  open(): Promise<Properties>;

  get(keys: string[]): Promise<Reading>;

  /** The first keys of a range, in order. */
  keys(range: Range, limit: number): Promise<string[]>;

  /** Applies all changes and advances the head if it is still `parent`. Otherwise changes nothing and returns false. */
  commit(commit: Commit): Promise<boolean>;

  /** Writes or deletes unversioned records (hints and garbage) outside a commit. It need not be atomic. */
  write(changes: Changes): Promise<void>;

  /**
   * Translates a permanent error that changed nothing. Returns `undefined` for all other errors, which are treated as a
   * lost connection.
   */
  refusal(error: unknown): MeshstoreError | undefined;

  close(): Promise<void>;
}

export function revisionOf(head: Head): bigint {
  const [, revision] = /^meshstore1:(\d+):\w+$/.exec(head) ?? [];
  if (revision !== undefined) return BigInt(revision);
  throw new Unavailable('unavailable: the store has a format that this version of meshstore does not know');
}

/**
 * Creates a head. The random part distinguishes commits with the same revision: from two processes, or from before and
 * after a data loss.
 */
export function newHead(revision: bigint): Head {
  return `meshstore1:${revision}:${randomId()}`;
}

export function randomId(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, '0')).join('');
}

export function splitChanges(changes: Changes): { puts: { key: string; value: Uint8Array }[]; deletions: string[] } {
  return {
    puts: [...changes].flatMap(([key, value]) => (value ? [{ key, value }] : [])),
    deletions: [...changes].flatMap(([key, value]) => (value ? [] : [key])),
  };
}

/** The error for a table, collection or key that has the store's name but holds another application's data. */
export function foreignData(what: string): Unavailable {
  return new Unavailable(`unavailable: ${what} belongs to another program; choose another name`);
}
