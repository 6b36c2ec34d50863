// An open store. The API has two forms: the methods here, which return `{ success, ... }` as the storage contract demands,
// and the handles from `namespace`, `namespaces`, `collection`, `transactions` and others, which throw (the "throwing form").
//
// Each method of this facade calls the throwing form, and wraps its result or its error in an `Answer`.

import { answer, batchAnswer, type Answer, type BatchAnswer } from './answers.js';
import { Connection, type Backend } from './backend.js';
import { Collection } from './collection.js';
import { Collections } from './collections.js';
import { type MeshstoreError, notFound } from './errors.js';
import { identityOf, type Identity } from './identity.js';
import { unchecked, members, nonEmptyText, object, text } from './input.js';
import type { JsonText } from './json.js';
import { Lease } from './leases.js';
import { Lock, type LockOptions } from './locks.js';
import { Mailbox, Mailboxes, type ConsumerOptions } from './mailbox.js';
import { Namespace } from './namespace.js';
import { Namespaces } from './namespaces.js';
import { publicConfig, type Config, type Options } from './options.js';
import { Scope } from './scope.js';
import { Snapshot } from './snapshot.js';
import { Transactions } from './transactions.js';
import type * as t from './types.js';

/** The namespace and the transaction of a call. */
export interface CallOptions extends t.ScopeOptions {
  /** Default: `default`. */
  namespace?: string;
}

type Values<T> = { data: Map<string, T>; metadata?: Map<string, t.Metadata>; errors?: Map<string, MeshstoreError> };

/** The default service of a store in this process. A cluster takes it from the caller's credentials. */
const LOCAL_SERVICE = 'app';

export class Storage {
  readonly supportsQuery = true;
  readonly supportsMetadata = true;
  readonly supportsTransactions = true;
  readonly supportsIndexes: boolean;
  readonly supportsHistory: boolean;
  readonly supportsWatch: boolean;
  readonly supportsCollections: boolean;
  readonly supportsMailboxes: boolean;
  /** Locks and leases. */
  readonly supportsLocks: boolean;
  /** Whether acknowledged writes survive the end of the process. */
  readonly isDurable: boolean;
  /** The backend. Its methods are internal. */
  readonly _storageBackend: object;
  /** The options of `open`, without token, certificates and password. */
  readonly _config: Config;
  /** The throwing form of `beginTransaction`, `commit` and `rollback`. */
  readonly transactions: Transactions;

  readonly #scope: Scope;
  readonly #options: Options;
  readonly #service: string;

  /** @internal */
  constructor(backend: Backend, options: Options, scope = rootScope(backend, options)) {
    this.#scope = scope;
    this.#options = options;
    this.#service = ('service' in options && options.service) || (options.backend === 'cluster' ? '' : LOCAL_SERVICE);
    this.supportsIndexes = backend.abilities.indexes;
    this.supportsHistory = backend.abilities.history;
    this.supportsWatch = backend.abilities.watch;
    this.supportsCollections = backend.abilities.collections;
    this.supportsMailboxes = backend.abilities.mailboxes;
    this.supportsLocks = backend.abilities.locks;
    this.isDurable = backend.abilities.durable;
    this._storageBackend = backend;
    this._config = publicConfig(options);
    this.transactions = new Transactions(this.#scope);
  }

  /** @internal */
  get _scope(): Scope {
    return this.#scope;
  }

  /** The throwing, typed form of the calls for the values of a namespace. */
  namespace<T = unknown>(name = 'default', options: t.ScopeOptions = {}): Namespace<T> {
    return new Namespace(this.#scope.forHandle(options), name);
  }

  /** The throwing form of the calls for namespaces. */
  namespaces(options: t.ScopeOptions = {}): Namespaces {
    return new Namespaces(this.#scope.forHandle(options));
  }

  /** A collection of documents: `service.collection`, or the name alone for one of your service. */
  collection<T extends object = Record<string, unknown>>(name: string, options: t.ScopeOptions = {}): Collection<T> {
    return new Collection(this.#scope.forHandle(options), { service: this.#service, collection: name });
  }

  /** Lists collections, and declares those of a manifest. */
  collections(): Collections {
    return new Collections(this.#scope, this.#service);
  }

  /** @internal A handle whose reads all see the same revision: that of the first read. */
  atOneRevision(options: { keep: boolean }): Storage {
    return new Storage(
      this.#scope.connection.backend,
      this.#options,
      this.#scope.with({ snapshot: new Snapshot(options) }),
    );
  }

  /** A handle on this store that uses another service's collections. Closing either closes both. */
  asService(service: string): Storage {
    const options = { ...this.#options, service: nonEmptyText(service, 'service') };
    return new Storage(this.#scope.connection.backend, options, this.#scope);
  }

  /** Returns your principal, how you were authenticated, and your permissions. Only on a cluster. */
  async whoami(options: t.Abortable = {}): Promise<Identity> {
    return identityOf(this.#scope.until(options));
  }

  /** A distributed lock. Only on a cluster. */
  lock(name: string, options: LockOptions = {}): Lock {
    return new Lock(
      this.#scope,
      name,
      options,
      (fenced) => new Storage(fenced.connection.backend, this.#options, fenced),
    );
  }

  /** Grants a lease, and keeps it alive. If this process dies, it expires after `ttlMs`, at least 1,000. Only on a cluster. */
  async lease(ttlMs: number, options: t.Abortable = {}): Promise<Lease> {
    return Lease.grant(this.#scope.until(options), ttlMs);
  }

  /** The messages to one receiver, as a work queue. It does not need to be created first. Only on a cluster. */
  mailbox(name: string, options: ConsumerOptions = {}): Mailbox {
    return new Mailbox(this.#scope.with({ service: this.#service }), name, options);
  }

  /** Lists and watches mailboxes, and configures those without settings of their own. Only on a cluster. */
  mailboxes(): Mailboxes {
    return new Mailboxes(this.#scope);
  }

  /**
   * Ends watches and pending waits, releases locks and leases, lets other calls finish, and closes files or the
   * session.
   */
  close(): Promise<void> {
    return this.#scope.connection.close();
  }

  /** Reads a value. A missing key fails with `NotFound`. */
  get<T = unknown>(
    key: string,
    options: CallOptions & t.GetOptions = {},
  ): Promise<Answer<{ data: T; metadata?: t.Metadata; info: t.Info }>> {
    return this.#read(options, {}, async (values: Namespace<T>, rest) => {
      const { value: data, metadata, info } = await values.getEntry(key, rest);
      return { data, ...(metadata && { metadata }), info };
    });
  }

  set(key: string, value: unknown, options: CallOptions & t.SetOptions = {}): Promise<Answer<t.Saved>> {
    return this.#write(options, (values, rest) => values.set(key, value, rest));
  }

  /** Deletes a value. Succeeds even if the key does not exist. */
  delete(key: string, options: CallOptions & t.ConditionOptions = {}): Promise<Answer<{ deleted: boolean }>> {
    return this.#write(options, async (values, rest) => ({ deleted: await values.delete(key, rest) }));
  }

  has(key: string, options: CallOptions = {}): Promise<Answer<{ exists: boolean }, { exists: boolean }>> {
    return answer(this.#scope, options, { exists: false }, async () => ({
      exists: await this.#namespaceOf(options).has(key),
    }));
  }

  /** Adds to a number, atomically. `data` is the sum. A missing value counts as 0. */
  increment<By extends number | bigint | JsonText = number>(
    key: string,
    by: By = 1 as By,
    options: CallOptions & t.IncrementOptions = {},
  ): Promise<Answer<{ data: t.Sum<By> }>> {
    return this.#write(options, async (values, rest) => ({ data: await values.increment(key, by, rest) }));
  }

  /** The milliseconds until a value expires, or `null` if it never does. A missing key fails with `NotFound`. */
  timeToLive(key: string, options: CallOptions = {}): Promise<Answer<{ ttlMs: number | null }>> {
    return answer(this.#scope, options, {}, async () => {
      const values = this.#namespaceOf(options);
      const ttlMs = await values.timeToLive(key);
      if (ttlMs === undefined) throw missingValue(values, key);
      return { ttlMs };
    });
  }

  /** Reads up to 1,000 values at one revision. Keys without a value are in `errors`, and the call is still a success. */
  getMany<T = unknown>(
    keys: readonly string[],
    options: CallOptions & t.GetManyOptions = {},
  ): Promise<Answer<Values<T>, { data: Map<string, T> }>> {
    return this.#read(options, { data: new Map<string, T>() }, async (values: Namespace<T>, rest) => {
      const { entries, missing } = await values.getEntries(keys, rest);
      const found: Values<T> = { data: this.#scope.result(new Map(entries.map(({ key, value }) => [key, value]))) };
      if (rest.includeMetadata)
        found.metadata = this.#scope.result(new Map(entries.map(({ key, metadata = {} }) => [key, metadata])));
      if (missing.length > 0) {
        found.errors = this.#scope.result(new Map(missing.map((key) => [key, missingValue(values, key)])));
      }
      return found;
    });
  }

  /** Writes up to 1,024 values at one revision: all or none, or with `perKey` those that can be written. */
  async setMany(
    entries: readonly t.SetEntry<unknown>[],
    options: CallOptions & t.SetManyOptions = {},
  ): Promise<BatchAnswer> {
    const outcome = await this.#write(options, async (values, rest) => ({ keys: await values.setMany(entries, rest) }));
    return batchAnswer(this.#scope, outcome, entries);
  }

  /** Deletes up to 1,024 values at one revision: all or none, or with `perKey` those that can be deleted. */
  async deleteMany(keys: readonly t.Deletion[], options: CallOptions & t.BatchOptions = {}): Promise<BatchAnswer> {
    const outcome = await this.#write(options, async (values, rest) => ({ keys: await values.deleteMany(keys, rest) }));
    return batchAnswer(this.#scope, outcome, keys);
  }

  /** Lists all keys, or `limit` of them, ordered by their bytes. */
  list(options: CallOptions & t.ListOptions = {}): Promise<Answer<{ keys: string[] }, { keys: string[] }>> {
    return this.#read(options, { keys: [] }, async (values, rest) => ({ keys: await values.list(rest) }));
  }

  query<T = unknown>(
    filter: t.Filter | t.ValueFilter,
    options: CallOptions & t.QueryOptions = {},
  ): Promise<Answer<{ results: t.Entry<T>[] }, { results: t.Entry<T>[] }>> {
    return this.#read(options, { results: [] }, async (values: Namespace<T>, rest) => ({
      results: await values.query(filter, rest),
    }));
  }

  count(
    options: CallOptions & { filter?: t.Filter | t.ValueFilter } = {},
  ): Promise<Answer<{ count: number }, { count: number }>> {
    return this.#read(options, { count: 0 }, async (values, rest) => {
      members(rest, { filter: unchecked });
      return { count: await values.count(rest.filter) };
    });
  }

  createNamespace(
    name: string,
    options: t.NamespaceSettings & Pick<CallOptions, 'transactionId' | 'signal'> = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return this.#writeResult(options, async () => {
      object(options, 'options');
      const { transactionId, ...settings } = options;
      return { revision: await this.namespaces({ transactionId }).create(name, settings) };
    });
  }

  deleteNamespace(
    name: string,
    options: { recursive?: boolean } & t.Abortable = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return this.#writeResult(options, async () => ({ revision: await this.namespaces().delete(name, options) }));
  }

  listNamespaces(options: t.Abortable = {}): Promise<Answer<{ namespaces: string[] }, { namespaces: string[] }>> {
    return answer(this.#scope, options, { namespaces: [] }, async () => {
      return { namespaces: (await this.namespaces().list(options)).map(({ name }) => name) };
    });
  }

  beginTransaction(options: t.TransactionOptions = {}): Promise<Answer<t.Begun>> {
    return answer(this.#scope, options, {}, () => this.transactions.begin(options));
  }

  /** Commits a transaction. If one of its writes has failed, rolls it back instead, unless `despiteFailures` is set. */
  commit(
    transactionId: string,
    options: { despiteFailures?: boolean } & t.Abortable = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return answer(this.#scope, options, {}, async () => ({
      revision: await this.transactions.commit(transactionId, options),
    }));
  }

  rollback(transactionId: string, options: t.AbortableOrIndex = {}): Promise<Answer<object>> {
    const abortable = typeof options === 'number' ? {} : options;
    return answer(this.#scope, abortable, {}, () =>
      this.transactions.rollback(transactionId, abortable).then(() => ({})),
    );
  }

  /** Reads the user-defined metadata, and the system metadata in `info`. */
  getMetadata(key: string, options: CallOptions = {}): Promise<Answer<{ metadata: t.Metadata; info: t.Info }>> {
    return answer(this.#scope, options, {}, () => this.#namespaceOf(options).getMetadata(key));
  }

  setMetadata(
    key: string,
    metadata: t.Metadata | JsonText,
    options: CallOptions & t.SetMetadataOptions = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return this.#write(options, async (values, rest) => ({ revision: await values.setMetadata(key, metadata, rest) }));
  }

  /** Deletes the values of one namespace, or without the option those of all namespaces except `etcd`. */
  clear(options: { namespace?: string } & t.Abortable = {}): Promise<Answer<{ revision: bigint }>> {
    return this.#writeResult(options, async () => {
      members(options, { namespace: unchecked, signal: unchecked });
      const { signal } = options;
      // `{ namespace: undefined }` is most likely a variable that was not set, and must not delete all data.
      const target = 'namespace' in options ? this.namespace(text(options.namespace, 'namespace')) : undefined;
      return { revision: await (target ? target.clear({ signal }) : this.namespaces().clearAll({ signal })) };
    });
  }

  getStatus(options: t.Abortable = {}): Promise<Answer<{ status: t.Status }, { status: Partial<t.Status> }>> {
    return answer(this.#scope, options, { status: { healthy: false } }, async () => ({
      status: await this.namespaces().status(options),
    }));
  }

  /** Splits options into the namespace that they name, and the rest. */
  #splitOptions<T, Rest>(options: CallOptions & Rest): [Namespace<T>, Rest] {
    object(options, 'options');
    const { namespace, transactionId, raw, dates, signal, ...rest } = options;
    return [this.namespace<T>(namespace, { transactionId, raw, dates, signal }), rest as Rest];
  }

  /** The namespace of a call that has no further options. */
  #namespaceOf(options: CallOptions): Namespace {
    const [values, rest] = this.#splitOptions<unknown, object>(options);
    members(rest, {});
    return values;
  }

  #read<T, Rest, Result, Empty>(
    options: CallOptions & Rest,
    empty: Empty,
    read: (values: Namespace<T>, rest: Rest) => Promise<Result>,
  ): Promise<Answer<Result, Empty>> {
    return answer(this.#scope, options, empty, () => read(...this.#splitOptions<T, Rest>(options)));
  }

  #write<Rest, Result>(
    options: CallOptions & Rest,
    write: (values: Namespace, rest: Rest) => Promise<Result>,
  ): Promise<Answer<Result>> {
    return this.#writeResult(options, async () => write(...this.#splitOptions<unknown, Rest>(options)));
  }

  /**
   * Runs a write and wraps its result. A `transactionId` passed to a call that accepts none makes the call fail, and
   * that failure must block the commit too.
   */
  #writeResult<Result>(options: object | null, write: () => Promise<Result>): Promise<Answer<Result>> {
    const transactionId = (options as CallOptions | null)?.transactionId;
    return answer(this.#scope, options, {}, () => this.#scope.connection.writes.trackStrictly(transactionId, write));
  }
}

function missingValue({ name }: { name: string }, key: string): MeshstoreError {
  return notFound('value', `${key} in namespace ${name}`);
}

function rootScope(backend: Backend, { plainResults }: Options): Scope {
  return new Scope(new Connection(backend), { plainResults });
}
