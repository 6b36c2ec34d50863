// A store in one object store of IndexedDB. Keys are bytes, because strings would sort by UTF-16. Each method is one transaction
// of IndexedDB, so it is atomic, also between tabs.

import { openDB, type IDBPDatabase, type IDBPObjectStore } from 'idb';

import type { Backend } from '../../backend.js';
import { expected, LONGEST_DEADLINE_MS, QuotaExceeded, Unavailable, type MeshstoreError } from '../../errors.js';
import { LayeredBackend } from '../layered/backend.js';
import {
  EMPTY_HEAD,
  foreignData,
  type Changes,
  type Commit,
  type Database,
  type Head,
  type Properties,
  type Range,
  type Reading,
} from '../layered/database.js';
import { ordered } from '../ordered.js';
import { convertFirstFormat, FIRST_FORMAT_STORES, type Upgrade } from './indexeddb-upgrade.js';

const STORE = 'meshstore';
/** The key of the head. It is a string, so it cannot collide with record keys, which are bytes. */
const HEAD_KEY = 'head';

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export async function openIndexedDb(name: string): Promise<Backend> {
  if (typeof indexedDB === 'undefined') throw new Unavailable('unavailable: this runtime has no IndexedDB');
  const store = await LayeredBackend.open(new IndexedDbBackend(name), {
    deadlineMs: LONGEST_DEADLINE_MS,
    isBounded: false,
    secrets: [],
  });
  return ordered(store);
}

class IndexedDbBackend implements Database {
  readonly name = 'indexeddb';
  readonly #databaseName: string;
  #connection: IDBPDatabase | undefined;

  constructor(databaseName: string) {
    this.#databaseName = databaseName;
  }

  async open(): Promise<Properties> {
    // Connect without a version, so that another application's database is not upgraded.
    let connection = await this.#connect();
    if (connection.version === 1 && FIRST_FORMAT_STORES.every((store) => connection.objectStoreNames.contains(store))) {
      connection.close();
      connection = await this.#connect(2);
    }
    if (!connection.objectStoreNames.contains(STORE)) throw foreignData(`the IndexedDB database ${this.#databaseName}`);
    return { isDurable: true };
  }

  async get(keys: string[]): Promise<Reading> {
    const { store, done } = expected(this.#connection).transaction(STORE);
    const reading = Promise.all(keys.map((key) => store.get(encoder.encode(key))));
    const [values, head = EMPTY_HEAD] = await Promise.all([reading, store.get(HEAD_KEY), done]);
    return { values, head, isExact: true, nowMs: BigInt(Date.now()) };
  }

  async keys({ from, to }: Range, limit: number): Promise<string[]> {
    const range = IDBKeyRange.bound(encoder.encode(from), encoder.encode(to), false, true);
    const keys = await expected(this.#connection).getAllKeys(STORE, range, limit);
    return keys.map((key) => decoder.decode(key as ArrayBuffer));
  }

  async commit({ parent, head, changes }: Commit): Promise<boolean> {
    const { store, done } = expected(this.#connection).transaction(STORE, 'readwrite', { durability: 'strict' });
    const swap = async (present: Head = EMPTY_HEAD): Promise<boolean> => {
      if (present === parent) await Promise.all([store.put(head, HEAD_KEY), change(store, changes)]);
      return present === parent;
    };
    const [isMade] = await Promise.all([store.get(HEAD_KEY).then(swap), done]);
    return isMade;
  }

  async write(changes: Changes): Promise<void> {
    const { store, done } = expected(this.#connection).transaction(STORE, 'readwrite');
    await Promise.all([change(store, changes), done]);
  }

  refusal(error: unknown): MeshstoreError {
    return error instanceof DOMException && error.name === 'QuotaExceededError'
      ? new QuotaExceeded('no room: the browser gives this site no more space', { cause: 'DISK_FULL' })
      : new Unavailable('unavailable: IndexedDB has failed');
  }

  async close(): Promise<void> {
    this.#connection?.close();
  }

  async #connect(version?: number): Promise<IDBPDatabase> {
    this.#connection = await openDB(this.#databaseName, version, {
      upgrade(database, oldVersion, _, transaction) {
        database.createObjectStore(STORE);
        // `openDB` reports the failure.
        transaction.done.catch(() => undefined);
        if (oldVersion > 0) upgrade(transaction).catch(() => transaction.error ?? transaction.abort());
      },
      // Close the connection when another tab deletes or upgrades the database; that tab would block otherwise.
      blocking: (_current, _wanted, event) => (event.target as IDBDatabase).close(),
    });
    return this.#connection;
  }
}

async function upgrade(transaction: Upgrade): Promise<void> {
  const store = transaction.objectStore(STORE);
  await store.put(await convertFirstFormat(transaction, (changes) => change(store, changes)), HEAD_KEY);
  for (const name of FIRST_FORMAT_STORES) transaction.db.deleteObjectStore(name);
}

type Store = Pick<IDBPObjectStore<unknown, string[], string, 'readwrite'>, 'put' | 'delete'>;

async function change(store: Store, changes: Changes): Promise<void> {
  await Promise.all(
    Array.from(changes, ([key, value]) =>
      value ? store.put(value, encoder.encode(key)) : store.delete(encoder.encode(key)),
    ),
  );
}
