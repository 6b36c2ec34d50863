// The key-value API of one namespace, typed, and with errors as exceptions.

import { expected, invalid, InvalidArgument, unlessMissing } from './errors.js';
import {
  Storage as Service,
  type StorageQueryResponse,
  type StorageValue,
} from './generated/meshstore/v1/storage_pb.js';
import { NamespaceChange_Kind, type WatchChange } from './generated/meshstore/v1/watch_pb.js';
import { flag, listOf, members, nonEmptyText, positive, signal, text, uint64 } from './input.js';
import { jsonObject, JsonText } from './json.js';
import { allPages, type PageRequest } from './pages.js';
import * as requests from './requests.js';
import * as results from './results.js';
import type { Scope } from './scope.js';
import { keepSpellings } from './spellings.js';
import type * as t from './types.js';
import { changeOf, Watch, WATCH, type Change, type WatchOptions } from './watch.js';

const { method } = Service;
const { condition, RANGE, SET, SET_MANY } = requests;
const LIST = { pattern: text, ...RANGE };
const QUERY = { sort: requests.sort, includeMetadata: flag, ...RANGE };

export interface WatchKeysOptions extends WatchOptions {
  /** Only this key. */
  key?: string;
  /** Only keys that begin with this. */
  prefix?: string;
}

/**
 * The values of a namespace: JSON, or bytes as a `Uint8Array`. `T` is their declared type, and is not checked at run time.
 *
 * The first write creates the namespace. Until then it is empty.
 */
export class Namespace<T = unknown> {
  readonly name: string;
  readonly #scope: Scope;

  /** @internal */
  constructor(scope: Scope, namespace: string) {
    this.name = nonEmptyText(namespace, 'namespace');
    this.#scope = scope.with({ container: `namespace ${namespace}` });
  }

  /** Reads a value. Throws `NotFound` if there is none. */
  async get(key: string, options: t.AbortableOrIndex = {}): Promise<T> {
    const { entry } = await this.#scope.until(options).call(method.get, this.#keyRequest(key));
    return results.value(entry, this.#scope.parse);
  }

  /** Reads a value, or returns `undefined` if there is none. */
  tryGet(key: string, options: t.AbortableOrIndex = {}): Promise<T | undefined> {
    return unlessMissing(this.get(key, options));
  }

  /** Reads a value with its version, timestamps and revisions. */
  async getEntry(key: string, options: t.GetOptions = {}): Promise<t.Entry<T>> {
    const { scope, ...checked } = this.#scope.forCall(options, { includeMetadata: flag, asOfRevision: uint64 });
    const { entry } = await scope.call(method.get, { ...this.#keyRequest(key), ...checked });
    return results.entry(expected(entry), this.#scope);
  }

  /** Creates or overwrites a value. Throws `AlreadyExists` or `ConditionFailed` if the options forbid that. */
  set(key: string, value: T | JsonText, options: t.SetOptions = {}): Promise<t.Saved> {
    return this.#scope.write(async () => {
      const { scope, metadata: metadataJson, ...rules } = this.#scope.forCall(options, SET);
      const set = { key: text(key, 'key'), value: requests.value(value, 'value'), metadataJson, ...rules };
      if (set.lease) this.#scope.connection.need('locks');
      if (scope.keepsSpellings) await this.#keepSpelling(scope, set, value);
      return results.saved(await scope.call(method.set, { namespace: this.name, set }), scope);
    });
  }

  /** Deletes a value, and returns whether it existed. */
  delete(key: string, options: t.ConditionOptions = {}): Promise<boolean> {
    return this.#scope.write(async () => {
      const { scope, ...checked } = this.#scope.forCall(options, { condition });
      return (await scope.call(method.delete, { ...this.#keyRequest(key), ...checked })).deleted;
    });
  }

  async has(key: string, options: t.AbortableOrIndex = {}): Promise<boolean> {
    return (await this.#scope.until(options).call(method.has, this.#keyRequest(key))).exists;
  }

  /** Adds to a number, atomically and in decimal, and returns the sum. A missing value counts as 0; another type is `Refused`. */
  increment<By extends number | bigint | JsonText = number>(
    key: string,
    by: By = 1 as By,
    options: t.IncrementOptions = {},
  ): Promise<T extends JsonText ? JsonText : t.Sum<By>> {
    return this.#scope.write(async () => {
      const { scope, ttlMs } = this.#scope.forCall(options, { ttlMs: positive });
      const request = { ...this.#keyRequest(key), byJson: requests.amount(by, 'by'), ttlMs };
      return scope.parse((await scope.call(method.increment, request)).valueJson);
    });
  }

  /** The milliseconds until a value or its lease expires: `null` if it never does, and `undefined` if there is no value. */
  async timeToLive(key: string, options: t.Abortable = {}): Promise<number | null | undefined> {
    const request = { namespace: this.name, keys: [text(key, 'key')] };
    const [found] = (await this.#scope.until(options).call(method.getTimeToLive, request)).values;
    return found && (Number(found.remainingMs) || null);
  }

  /** Reads up to 1,000 values at one revision. Keys without a value are left out. */
  async getMany(keys: readonly string[], options: t.AbortableOrIndex = {}): Promise<Map<string, T>> {
    const { entries } = await new Namespace<T>(this.#scope.until(options), this.name).getEntries(keys);
    return this.#scope.result(new Map(entries.map(({ key, value }) => [key, value])));
  }

  /** Like `getMany`, with versions, timestamps and revisions. */
  async getEntries(
    keys: readonly string[],
    options: t.GetManyOptions = {},
  ): Promise<{ entries: t.Entry<T>[]; missing: string[] }> {
    const { scope, includeMetadata, revision } = this.#scope.forCall(options, {
      includeMetadata: flag,
      revision: uint64,
    });
    const { entries, missing } = await scope.call(method.getMany, {
      namespace: this.name,
      keys: listOf(text)(keys, 'keys'),
      includeMetadata,
      read: revision === undefined ? undefined : { revision, keep: true },
    });
    return { entries: entries.map((entry) => results.entry(entry, this.#scope)), missing };
  }

  /** Writes up to 1,024 values at one revision. */
  setMany(entries: readonly t.SetEntry<T | JsonText>[], options: t.SetManyOptions = {}): Promise<t.SetResult[]> {
    return this.#scope.write(async () => {
      const {
        scope,
        metadata,
        overwrite,
        ttlMs = 0n,
        lease = 0n,
        perKey,
      } = this.#scope.forCall(options, { ...SET_MANY, perKey: flag });
      const sets = listOf(requests.setEntry)(entries, 'entries');
      for (const set of sets) {
        set.metadataJson ??= metadata;
        set.overwrite ??= overwrite;
        if (!set.ttlMs && !set.lease) Object.assign(set, { ttlMs, lease });
        if (set.lease) this.#scope.connection.need('locks');
      }
      if (scope.keepsSpellings) {
        await Promise.all(sets.map((set, index) => this.#keepSpelling(scope, set, entries[index]?.value)));
      }
      const response = await scope.call(method.setMany, { namespace: this.name, sets, perKey });
      return response.results.map(({ key, version, error }) => ({
        key,
        version: Number(version),
        ...(error && { error }),
      }));
    });
  }

  /** Deletes up to 1,024 values at one revision. */
  deleteMany(keys: readonly t.Deletion[], options: t.BatchOptions = {}): Promise<t.DeleteResult[]> {
    return this.#scope.write(async () => {
      const { scope, ...checked } = this.#scope.forCall(options, { perKey: flag });
      const deletions = listOf(requests.deletion)(keys, 'keys');
      const response = await scope.call(method.deleteMany, {
        namespace: this.name,
        keys: deletions.map((deletion) => deletion.key),
        conditions: deletions.map((deletion) => deletion.condition ?? {}),
        ...checked,
      });
      return response.results.map(({ key, deleted, error }) => ({ key, deleted, ...(error && { error }) }));
    });
  }

  /** The keys of all pages, at one revision, ordered by their bytes. */
  async list(options: t.ListOptions = {}): Promise<string[]> {
    const { limit, offset, ...rest } = members(options, { ...LIST, signal });
    return allPages((page) => this.listPage({ ...rest, ...page }), { pageLimit: this.#scope.pageLimit, limit, offset });
  }

  /** One page of `list`. With `keepRevision`, `getEntries` can read at its revision for a few seconds. */
  async listPage(options: t.ListOptions & t.Cursor & { keepRevision?: boolean } = {}): Promise<t.Page<string>> {
    const {
      scope,
      keepRevision: keep,
      ...request
    } = this.#scope.forCall(options, { ...LIST, cursor: text, keepRevision: flag });
    const read = keep ? { keep } : undefined;
    const response = await scope.call(method.list, { namespace: this.name, read, ...request });
    return this.#scope.result(results.page(response.keys, response));
  }

  /** The matching values of all pages, at one revision. */
  async query(filter: t.Filter | t.ValueFilter, options: t.QueryOptions = {}): Promise<t.Entry<T>[]> {
    const { scope, limit, offset, ...rest } = this.#scope.forCall(options, QUERY);
    const request = { namespace: this.name, filter: requests.filter(filter, 'filter'), ...rest };
    const read = async (page: PageRequest): Promise<t.Page<t.Entry<T>>> =>
      this.#pageOf(await scope.call(method.query, { ...request, ...page }));
    return allPages(read, { pageLimit: scope.pageLimit, limit, offset });
  }

  /** One page of `query`. */
  async queryPage(
    filter: t.Filter | t.ValueFilter,
    options: t.QueryOptions & t.Cursor = {},
  ): Promise<t.Page<t.Entry<T>>> {
    return this.#scope.result(this.#pageOf(await this.#query(filter, options, { explain: false })));
  }

  /** One page of `query`, with its query plan. */
  async explain(
    filter: t.Filter | t.ValueFilter,
    options: t.QueryOptions & t.Cursor = {},
  ): Promise<Omit<t.Page<t.Entry<T>>, 'revision'> & { explanation: t.Explanation }> {
    this.#scope.connection.need('indexes');
    const response = await this.#query(filter, options, { explain: true });
    const { revision: _, ...page } = this.#pageOf(response);
    return { ...page, explanation: results.explanation(expected(response.explanation)) };
  }

  /** Counts all values, or those that match. */
  async count(filter?: t.Filter | t.ValueFilter, options: t.AbortableOrIndex = {}): Promise<number> {
    const checked = filter === undefined ? undefined : requests.filter(filter, 'filter');
    return Number(
      (await this.#scope.until(options).call(method.count, { namespace: this.name, filter: checked })).count,
    );
  }

  async getMetadata(key: string, options: t.AbortableOrIndex = {}): Promise<{ metadata: t.Metadata; info: t.Info }> {
    const response = await this.#scope.until(options).call(method.getMetadata, this.#keyRequest(key));
    const { metadata, info } = results.metadataAndInfo(expected(response.metadata), this.#scope);
    return { metadata: expected(metadata), info };
  }

  /** Merges or replaces the metadata of a value, and returns the revision of the change. */
  setMetadata(key: string, metadata: t.Metadata | JsonText, options: t.SetMetadataOptions = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      const { scope, merge, ifMetadataRevision } = this.#scope.forCall(options, {
        merge: flag,
        ifMetadataRevision: uint64,
      });
      const metadataJson = jsonObject(metadata, 'metadata');
      const request = { ...this.#keyRequest(key), metadataJson, merge, ifAttributesRevision: ifMetadataRevision };
      return (await scope.call(method.setMetadata, request)).revision;
    });
  }

  /** The versions of a value that the namespace keeps, newest first. */
  async history(key: string, options: t.AbortableOrIndex = {}): Promise<t.Version<T>[]> {
    this.#scope.connection.need('history');
    const versions: t.Version<T>[] = [];
    let before: bigint | undefined;
    do {
      const response = await this.#scope.until(options).call(method.history, { ...this.#keyRequest(key), before });
      versions.push(...response.versions.map((version) => results.version<T>(version, this.#scope)));
      before = response.moreBefore;
    } while (before !== undefined);
    return versions;
  }

  /** Restores a value as it was at a revision, with its metadata, lease and expiry, as a new write. */
  restore(key: string, revision: bigint, options: t.ConditionOptions = {}): Promise<t.Saved> {
    return this.#scope.write(async () => {
      const { scope, ...checked } = this.#scope.forCall(options, { condition });
      this.#scope.connection.need('history');
      const request = {
        ...this.#keyRequest(key),
        asOfRevision: uint64(revision, 'revision'),
        ...checked,
      };
      return results.saved(await scope.call(method.restore, request), scope);
    });
  }

  /** Deletes all values, and returns the revision of the change. The namespace stays. */
  clear(options: t.Abortable = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      return (await this.#scope.until(options).call(method.clear, { namespace: this.name })).revision;
    });
  }

  /** Creates an index on 1 to 4 fields, which is built in the background. Returns the revision of the change. */
  createIndex(index: string, fields: t.Sort, options: t.Abortable = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      this.#scope.connection.need('indexes');
      const request = { namespace: this.name, name: text(index, 'name'), fields: requests.sort(fields, 'fields') };
      return (await this.#scope.until(options).call(method.createIndex, request)).revision;
    });
  }

  dropIndex(index: string, options: t.AbortableOrIndex = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      this.#scope.connection.need('indexes');
      return (
        await this.#scope.until(options).call(method.dropIndex, { namespace: this.name, name: text(index, 'name') })
      ).revision;
    });
  }

  async listIndexes(options: t.Abortable = {}): Promise<t.Index[]> {
    this.#scope.connection.need('indexes');
    return (await this.#scope.until(options).call(method.listIndexes, { namespace: this.name })).indexes.map(
      results.index,
    );
  }

  /** Streams the changes of values, in the order of their revisions. */
  watch(options: WatchKeysOptions = {}): Watch<T> {
    const { key, prefix, ...start } = members(options, { key: text, prefix: text, ...WATCH });
    if (key !== undefined && prefix !== undefined) throw invalid('prefix', 'cannot be combined with key');
    const byKey = key === undefined ? undefined : { keys: { case: 'key' as const, value: key } };
    const keys = prefix ? { keys: { case: 'prefix' as const, value: prefix } } : byKey;
    return new Watch(this.#scope, {
      what: { case: 'values', value: { namespace: this.name, keys } },
      convert: (change, revision) => this.#change(change, revision),
      ...start,
    });
  }

  /** Changes `set` so that what is unchanged in its value keeps its stored text. `given` is the caller's value. */
  async #keepSpelling(scope: Scope, set: { key: string; value?: StorageValue }, given: unknown): Promise<void> {
    const replacement = set.value?.value;
    if (replacement?.case !== 'json' || given instanceof JsonText) return;
    const read = scope.call(method.get, { namespace: this.name, key: set.key, read: requests.LINEARIZABLE });
    // The write reports an invalid key itself, which matters with `perKey`.
    const found = await unlessMissing(read).catch((error: unknown) => {
      if (!(error instanceof InvalidArgument)) throw error;
    });
    const stored = found?.entry?.value?.value;
    if (stored?.case !== 'json') return;
    replacement.value = keepSpellings(replacement.value, stored.value, scope.parse(stored.value));
  }

  #keyRequest(key: string): { namespace: string; key: string } {
    return { namespace: this.name, key: text(key, 'key') };
  }

  #query(
    filter: t.Filter | t.ValueFilter,
    options: object,
    { explain }: { explain: boolean },
  ): Promise<StorageQueryResponse> {
    const { scope, ...rest } = this.#scope.forCall(options, { ...QUERY, cursor: text });
    return scope.call(method.query, {
      namespace: this.name,
      filter: requests.filter(filter, 'filter'),
      explain,
      ...rest,
    });
  }

  #pageOf(response: StorageQueryResponse): t.Page<t.Entry<T>> {
    const entries = response.entries.map((entry) => results.entry<T>(entry, this.#scope));
    return results.page(entries, response);
  }

  #change(change: WatchChange['change'], revision: bigint): Change<T> | undefined {
    if (change.case === 'value') {
      return changeOf({ ...change.value, revision }, (entry) => results.value<T>(entry, this.#scope.parse));
    }
    const emptied = change.case === 'namespace' && change.value.kind !== NamespaceChange_Kind.CREATED;
    return emptied ? { type: 'clear', revision } : undefined;
  }
}
