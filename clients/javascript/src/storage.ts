// An open store. The API has two forms: the methods here, which return `{ success, ... }` as the storage contract demands,
// and the handles from `namespace`, `namespaces`, `collection`, `mailbox` and `transactions`, which throw (the "throwing form").
//
// Each method of this facade calls the throwing form, and wraps its result or its error in an answer.

import { answer, batchAnswer, type Answer, type BatchAnswer } from './answers.js';
import { Connection, type Backend } from './backend.js';
import { Collection } from './collection.js';
import { type MeshstoreError, notFound } from './errors.js';
import { unchecked, members, object, text } from './input.js';
import type { JsonText } from './json.js';
import { Mailbox, Mailboxes, type MailboxOptions } from './mailbox.js';
import { Namespace } from './namespace.js';
import { Namespaces } from './namespaces.js';
import { publicConfig, type Config, type Options } from './options.js';
import { Scope } from './scope.js';
import { Transactions } from './transactions.js';
import type * as t from './types.js';

/** The namespace and the transaction of a call. */
export interface CallOptions extends t.ScopeOptions {
  /** Default: `default`. */
  namespace?: string;
}

/** @deprecated Released name of {@link CallOptions}. */
export interface Place extends CallOptions {}

type Values<T> = { data: Map<string, T>; metadata?: Map<string, t.Metadata>; errors?: Map<string, MeshstoreError> };

export class Storage {
  readonly supportsQuery = true;
  readonly supportsMetadata = true;
  readonly supportsTransactions: boolean;
  readonly supportsIndexes: boolean;
  readonly supportsHistory: boolean;
  readonly supportsWatch: boolean;
  readonly supportsCollections: boolean;
  readonly supportsMailboxes: boolean;
  /** Whether acknowledged writes survive the end of the process. */
  readonly isDurable: boolean;
  /** The backend. Its methods are internal. */
  readonly _storageBackend: object;
  /** The options of `open`, without token and certificates. */
  readonly _config: Config;
  /** The throwing form of `beginTransaction`, `commit` and `rollback`. */
  readonly transactions: Transactions;

  readonly #connection: Connection;
  readonly #service: string;

  /** @internal */
  constructor(backend: Backend, options: Options) {
    this.#connection = new Connection(backend);
    this.#service = (options.backend === 'cluster' && options.service) || '';
    this.supportsTransactions = backend.abilities.transactions;
    this.supportsIndexes = backend.abilities.indexes;
    this.supportsHistory = backend.abilities.history;
    this.supportsWatch = backend.abilities.watch;
    this.supportsCollections = backend.abilities.collections;
    this.supportsMailboxes = backend.abilities.mailboxes;
    this.isDurable = backend.abilities.durable;
    this._storageBackend = backend;
    this._config = publicConfig(options);
    this.transactions = new Transactions(this.#connection);
  }

  /** The throwing, typed form of the calls for the values of a namespace. */
  namespace<T = unknown>(name = 'default', options: t.ScopeOptions = {}): Namespace<T> {
    return new Namespace(new Scope(this.#connection, options), name);
  }

  /** The throwing form of the calls for namespaces. */
  namespaces(options: t.ScopeOptions = {}): Namespaces {
    return new Namespaces(new Scope(this.#connection, options));
  }

  /** A collection of documents: `service.collection`, or the name alone for one of your service. Only on a cluster. */
  collection<T extends object = Record<string, unknown>>(name: string, options: t.ScopeOptions = {}): Collection<T> {
    return new Collection(new Scope(this.#connection, options), { service: this.#service, collection: name });
  }

  /** The messages to one receiver, as a work queue. It need not be created. Only on a cluster. */
  mailbox(name: string, options: MailboxOptions = {}): Mailbox {
    return new Mailbox(this.#connection, name, options);
  }

  /** Lists and watches mailboxes, and configures those without settings of their own. Only on a cluster. */
  mailboxes(): Mailboxes {
    return new Mailboxes(this.#connection);
  }

  /** Interrupts watches and receives, waits for the calls in progress, and closes files or the session. Later calls fail. */
  close(): Promise<void> {
    return this.#connection.close();
  }

  /** Reads a value. A key without one is a failure with `NotFound`. */
  get<T = unknown>(
    key: string,
    options: CallOptions & t.GetOptions = {},
  ): Promise<Answer<{ data: T; metadata?: t.Metadata; info: t.Info }>> {
    return answer(async () => {
      const [values, rest] = this.#splitOptions<T, t.GetOptions>(options);
      const { value: data, metadata, info } = await values.getEntry(key, rest);
      return { data, ...(metadata && { metadata }), info };
    }, {});
  }

  set(key: string, value: unknown, options: CallOptions & t.SetOptions = {}): Promise<Answer<t.Saved>> {
    return this.#write(options, (values, rest) => values.set(key, value, rest));
  }

  /** Deletes a value. It is no failure if there is none. */
  delete(key: string, options: CallOptions & t.ConditionOptions = {}): Promise<Answer<{ deleted: boolean }>> {
    return this.#write(options, async (values, rest) => ({ deleted: await values.delete(key, rest) }));
  }

  has(key: string, options: CallOptions = {}): Promise<Answer<{ exists: boolean }, { exists: boolean }>> {
    return answer(async () => ({ exists: await this.#namespaceOf(options).has(key) }), { exists: false });
  }

  /** Reads up to 1,000 values at one revision. Keys without a value are in `errors`, and the call is still a success. */
  getMany<T = unknown>(
    keys: readonly string[],
    options: CallOptions & t.GetManyOptions = {},
  ): Promise<Answer<Values<T>, { data: Map<string, T> }>> {
    const read = async (): Promise<Values<T>> => {
      const [values, rest] = this.#splitOptions<T, t.GetManyOptions>(options);
      const { entries, missing } = await values.getEntries(keys, rest);
      const found: Values<T> = { data: new Map(entries.map(({ key, value }) => [key, value])) };
      if (rest.includeMetadata) found.metadata = new Map(entries.map(({ key, metadata = {} }) => [key, metadata]));
      if (missing.length > 0) {
        found.errors = new Map(missing.map((key) => [key, notFound('value', `${key} in namespace ${values.name}`)]));
      }
      return found;
    };
    return answer(read, { data: new Map<string, T>() });
  }

  /** Writes 1 to 1,024 values at one revision: all or none, or with `perKey` those that can be written. */
  async setMany(
    entries: readonly t.SetEntry<unknown>[],
    options: CallOptions & t.SetManyOptions = {},
  ): Promise<BatchAnswer> {
    const outcome = await this.#write(options, async (values, rest) => ({ keys: await values.setMany(entries, rest) }));
    return batchAnswer(outcome, entries);
  }

  /** Deletes 1 to 1,024 values at one revision: all or none, or with `perKey` those that can be deleted. */
  async deleteMany(keys: readonly t.Deletion[], options: CallOptions & t.BatchOptions = {}): Promise<BatchAnswer> {
    const outcome = await this.#write(options, async (values, rest) => ({ keys: await values.deleteMany(keys, rest) }));
    return batchAnswer(outcome, keys);
  }

  /** Lists all keys, or `limit` of them, ordered by their bytes. */
  list(options: CallOptions & t.ListOptions = {}): Promise<Answer<{ keys: string[] }, { keys: string[] }>> {
    const read = async (): Promise<{ keys: string[] }> => {
      const [values, rest] = this.#splitOptions<unknown, t.ListOptions>(options);
      return { keys: await values.list(rest) };
    };
    return answer(read, { keys: [] as string[] });
  }

  query<T = unknown>(
    filter: t.Filter,
    options: CallOptions & t.QueryOptions = {},
  ): Promise<Answer<{ results: t.Entry<T>[] }, { results: t.Entry<T>[] }>> {
    const read = async (): Promise<{ results: t.Entry<T>[] }> => {
      const [values, rest] = this.#splitOptions<T, t.QueryOptions>(options);
      return { results: await values.query(filter, rest) };
    };
    return answer(read, { results: [] as t.Entry<T>[] });
  }

  count(options: CallOptions & { filter?: t.Filter } = {}): Promise<Answer<{ count: number }, { count: number }>> {
    const read = async (): Promise<{ count: number }> => {
      const [values, rest] = this.#splitOptions<unknown, { filter?: t.Filter }>(options);
      members(rest, { filter: unchecked });
      return { count: await values.count(rest.filter) };
    };
    return answer(read, { count: 0 });
  }

  createNamespace(
    name: string,
    options: t.NamespaceSettings & Pick<CallOptions, 'transactionId'> = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return this.#answerWrite(options, async () => {
      object(options, 'options');
      const { transactionId, ...settings } = options;
      return { revision: await this.namespaces({ transactionId }).create(name, settings) };
    });
  }

  deleteNamespace(name: string, options: { recursive?: boolean } = {}): Promise<Answer<{ revision: bigint }>> {
    return this.#answerWrite(options, async () => ({ revision: await this.namespaces().delete(name, options) }));
  }

  listNamespaces(
    options: Record<string, never> = {},
  ): Promise<Answer<{ namespaces: string[] }, { namespaces: string[] }>> {
    const read = async (): Promise<{ namespaces: string[] }> => {
      members(options, {});
      return { namespaces: (await this.namespaces().list()).map(({ name }) => name) };
    };
    return answer(read, { namespaces: [] as string[] });
  }

  beginTransaction(options: t.TransactionOptions = {}): Promise<Answer<t.Begun>> {
    return answer(() => this.transactions.begin(options), {});
  }

  /** Commits a transaction. If one of its writes has failed, rolls it back instead, unless `despiteFailures` is set. */
  commit(transactionId: string, options: { despiteFailures?: boolean } = {}): Promise<Answer<{ revision: bigint }>> {
    return answer(async () => ({ revision: await this.transactions.commit(transactionId, options) }), {});
  }

  rollback(transactionId: string, options: Record<string, never> = {}): Promise<Answer<object>> {
    return answer(async () => {
      members(options, {});
      await this.transactions.rollback(transactionId);
      return {};
    }, {});
  }

  /** Reads the metadata that callers have set, and in `info` what the store knows. */
  getMetadata(key: string, options: CallOptions = {}): Promise<Answer<{ metadata: t.Metadata; info: t.Info }>> {
    return answer(() => this.#namespaceOf(options).getMetadata(key), {});
  }

  setMetadata(
    key: string,
    metadata: t.Metadata | JsonText,
    options: CallOptions & t.SetMetadataOptions = {},
  ): Promise<Answer<{ revision: bigint }>> {
    return this.#write(options, async (values, rest) => ({ revision: await values.setMetadata(key, metadata, rest) }));
  }

  /** Deletes the values of one namespace, or without the option those of all namespaces. */
  clear(options: { namespace?: string } = {}): Promise<Answer<{ revision: bigint }>> {
    return this.#answerWrite(options, async () => {
      members(options, { namespace: unchecked });
      // `{ namespace: undefined }` is most likely a variable that was not set, and must not cost all data.
      const target = 'namespace' in options ? this.namespace(text(options.namespace, 'namespace')) : undefined;
      return { revision: await (target ? target.clear() : this.namespaces().clearAll()) };
    });
  }

  getStatus(options: Record<string, never> = {}): Promise<Answer<{ status: t.Status }, { status: Partial<t.Status> }>> {
    const read = async (): Promise<{ status: t.Status }> => {
      members(options, {});
      return { status: await this.namespaces().status() };
    };
    return answer(read, { status: { healthy: false } });
  }

  /** Splits options into the namespace that they name, and the rest. */
  #splitOptions<T, Rest>(options: CallOptions & Rest): [Namespace<T>, Rest] {
    object(options, 'options');
    const { namespace, transactionId, raw, ...rest } = options;
    return [this.namespace<T>(namespace, { transactionId, raw }), rest as Rest];
  }

  /** The namespace of a call that has no further options. */
  #namespaceOf(options: CallOptions): Namespace {
    const [values, rest] = this.#splitOptions<unknown, object>(options);
    members(rest, {});
    return values;
  }

  #write<Rest, Result>(
    options: CallOptions & Rest,
    write: (values: Namespace, rest: Rest) => Promise<Result>,
  ): Promise<Answer<Result>> {
    return this.#answerWrite(options, async () => write(...this.#splitOptions<unknown, Rest>(options)));
  }

  /** Also used by calls that take no `transactionId`: if one is passed anyway, the call fails, and that must block the commit. */
  #answerWrite<Result>(options: object | null, write: () => Promise<Result>): Promise<Answer<Result>> {
    const transactionId = (options as CallOptions | null)?.transactionId;
    return answer(() => this.#connection.writes.trackAnswering(transactionId, write), {});
  }
}
