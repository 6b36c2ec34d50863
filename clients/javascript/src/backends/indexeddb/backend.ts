// A store that stays in the browser. Each call is one IndexedDB transaction, so it is atomic, also between tabs.
//
// It has no transactions of several calls, indexes, older versions or watches: IndexedDB ends a transaction that waits for its
// caller, and tells no tab what another one writes.

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from '@bufbuild/protobuf';
import { openDB, type IDBPDatabase } from 'idb';

import type { Backend } from '../../backend.js';
import { MeshstoreError, QuotaExceeded, refused, Unavailable } from '../../errors.js';
import type { Handler, Handlers } from './handlers.js';
import { reads } from './reads.js';
import { STORES, Tables, type Schema, type Transaction } from './tables.js';
import { writes } from './writes.js';

const SCHEMA_VERSION = 1;

export class IndexedDbBackend implements Backend {
  readonly name = 'indexeddb';
  readonly abilities = {
    transactions: false,
    indexes: false,
    history: false,
    watch: false,
    collections: false,
    mailboxes: false,
    locks: false,
    ttl: false,
    durable: true,
  };
  /** A whole list fits on one page, so that it shows one revision. */
  readonly pageLimit = 2 ** 32 - 1;
  readonly #database: IDBPDatabase<Schema>;

  private constructor(database: IDBPDatabase<Schema>) {
    this.#database = database;
  }

  static async open(name: string): Promise<IndexedDbBackend> {
    if (typeof indexedDB === 'undefined') throw new Unavailable('unavailable: this runtime has no IndexedDB');
    const database: IDBPDatabase<Schema> = await openDB<Schema>(name, SCHEMA_VERSION, {
      upgrade: (created) => STORES.forEach((store) => created.createObjectStore(store)),
      // Another tab wants to delete the database, and would wait for ever.
      blocking: () => database.close(),
    }).catch((error: unknown) => Promise.reject(toMeshstoreError(error)));
    if (STORES.every((store) => database.objectStoreNames.contains(store))) return new IndexedDbBackend(database);
    database.close();
    throw new Unavailable(
      `unavailable: the IndexedDB database ${name} belongs to another program; choose another name`,
    );
  }

  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageShape<I>,
  ): Promise<MessageShape<O>> {
    const name = method.localName as keyof Handlers;
    const handler = (writes[name] ?? reads[name]) as Handler<I, O> | undefined;
    if (!handler) throw refused(`the backend indexeddb does not support ${method.name}`);
    try {
      // Handlers that read get the same type of transaction, but IndexedDB would refuse their writes.
      const mode = name in writes ? 'readwrite' : 'readonly';
      const transaction = this.#database.transaction(STORES, mode, { durability: 'strict' }) as Transaction;
      const [answer] = await Promise.all([run(transaction, (tables) => handler(tables, request)), transaction.done]);
      return create(method.output, answer);
    } catch (error) {
      throw toMeshstoreError(error);
    }
  }

  async close(): Promise<void> {
    this.#database.close();
  }
}

async function run<R>(transaction: Transaction, work: (tables: Tables) => Promise<R>): Promise<R> {
  try {
    return await work(await Tables.of(transaction));
  } catch (error) {
    // After an error of IndexedDB itself the transaction is aborted already.
    if (!(error instanceof DOMException)) transaction.abort();
    throw error;
  }
}

function toMeshstoreError(error: unknown): MeshstoreError {
  if (error instanceof MeshstoreError) return error;
  if (error instanceof DOMException && error.name === 'QuotaExceededError') {
    return new QuotaExceeded('no room: the browser gives this site no more space');
  }
  return new Unavailable(`unavailable: IndexedDB has failed: ${String(error)}`);
}
