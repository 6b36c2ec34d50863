// JSON documents in a collection, with filters and updates in MongoDB syntax.

import { inBatches } from './batches.js';
import { bulkStep, runSteps, type BulkOperation, type BulkResult } from './bulk.js';
import * as declarations from './declarations.js';
import type { CollectionInfo, Declaration, GrantOptions, Permission } from './declarations.js';
import type {
  ChangeOptions,
  DistinctValue,
  DocumentEntry,
  DocumentFilter,
  FindAndUpdateOptions,
  FindOptions,
  Found,
  InBatchesOptions,
  Projection,
  Stage,
  Stored,
  Update,
  Updated,
  UpdateOptions,
} from './documents.js';
import { expected, refused, unlessMissing } from './errors.js';
import { Broker, CollectionSettingsSchema, type TypedField } from './generated/meshstore/v1/broker_pb.js';
import { flag, listOf, nonEmptyText, positive, text, uint32, uint64 } from './input.js';
import { expressionJson, filterJson, jsonObject, JsonText, updateJson } from './json.js';
import { pages, resultsOf, type PageRequest } from './pages.js';
import { LINEARIZABLE, modification, projection, sort, updateMask, type CollectionName } from './requests.js';
import * as results from './results.js';
import type { Scope } from './scope.js';
import { keepSpellings } from './spellings.js';
import { Transactions } from './transactions.js';
import type { Abortable, AbortableOrIndex, Page, Results } from './types.js';
import { sleep } from './waiting.js';
import { changeOf, Watch, WATCH, type WatchOptions } from './watch.js';

const { method } = Broker;
const INDEX_POLL_MS = 100;
const FIND_ONE = { sort, projection, related: listOf(text), skip: uint64 };
const DELETE_ONE = { ifRevision: uint64 };
const UPDATE_ONE = { ifRevision: uint64, upsert: flag };

/** The checked options of an update or a deletion. */
interface CheckedChange {
  scope: Scope;
  limit?: bigint;
  ifRevision?: bigint;
  upsert?: boolean;
}

/** A collection of documents of the type `T`. `meshstore data typescript` generates such types from the schemas. */
export class Collection<T extends object = Record<string, unknown>> {
  readonly name: string;
  readonly #scope: Scope;
  readonly #collection: CollectionName;

  /** @internal */
  constructor(scope: Scope, { service, collection }: CollectionName) {
    scope.connection.need('collections');
    this.name = nonEmptyText(collection, 'collection');
    // A collection may be named with or without its service.
    this.#scope = scope.with({ container: `collection ${collection.slice(collection.lastIndexOf('.') + 1)}` });
    this.#collection = { service, collection };
  }

  /**
   * Creates the collection, or updates the given settings. Returns whether it is new. Waits until the unique indexes are
   * built, and throws `Refused` if existing documents violate one.
   */
  declare(options: Declaration = {}): Promise<boolean> {
    return this.#scope.write(async () => {
      const { scope, description, schema, schemaHint, indexes, allowRemoval, ...limits } = this.#scope.forCall(
        options,
        declarations.DECLARATION,
      );
      const { created, addedIndexes } = await scope.call(method.requestCollection, {
        ...this.#collection,
        description,
        schemaJson: schema,
        schemaHintJson: schemaHint,
        indexes: indexes && { indexes },
        allowRemoval,
        settings: Object.keys(limits).length > 0 ? limits : undefined,
        updateMask: updateMask(CollectionSettingsSchema, limits),
      });
      if (!created && (schema || indexes)) await this.#awaitUniqueIndexes(scope, addedIndexes);
      return created;
    });
  }

  /** A unique index whose build fails enforces nothing, and the caller would go on relying on it. */
  async #awaitUniqueIndexes(scope: Scope, added: string[]): Promise<void> {
    const request = { ...this.#collection, read: LINEARIZABLE };
    let awaited = new Set<string | undefined>(added);
    for (;;) {
      const { name, indexes } = expected((await scope.call(method.showCollection, request)).collection);
      const unique = indexes.filter(({ index }) => index?.unique);
      const broken = unique.find(({ index, failed }) => failed && awaited.has(index?.name));
      if (broken) throw refused(`the index ${broken.index?.name} of ${name} could not be built: ${broken.failed}`);
      // Another caller, or an earlier attempt, may have begun a build.
      awaited = new Set(unique.filter(({ ready, failed }) => !ready && !failed).map(({ index }) => index?.name));
      if (awaited.size === 0) return;
      await sleep(INDEX_POLL_MS, scope.signals);
    }
  }

  /** The schema, indexes, limits and size of the collection. */
  async show(options: Abortable = {}): Promise<CollectionInfo> {
    const { collection } = await this.#scope.until(options).call(method.showCollection, this.#collection);
    return declarations.collectionInfo(expected(collection), this.#scope.parse);
  }

  /** Drops the collection with all its documents. */
  drop(options: Abortable = {}): Promise<void> {
    return this.#scope.write(async () => {
      await this.#scope.until(options).call(method.dropCollection, this.#collection);
    });
  }

  /** Inserts a document, and returns its id. Throws `AlreadyExists` if the id or a unique value already exists. */
  insert(document: T | JsonText, options: AbortableOrIndex = {}): Promise<string> {
    return this.#scope.write(async () => {
      return expected((await this.#insert([jsonObject(document, 'document')], options))[0]);
    });
  }

  /** Inserts up to 1,024 documents, all or none, and returns their ids. */
  insertMany(documents: readonly (T | JsonText)[], options: AbortableOrIndex = {}): Promise<string[]> {
    return this.#scope.write(async () => {
      return this.#insert(listOf(jsonObject)(documents, 'documents'), options);
    });
  }

  /** Reads a document. Throws `NotFound` if there is none. */
  async get(id: string, options: AbortableOrIndex = {}): Promise<Stored<T>> {
    return (await this.getEntry(id, options)).document;
  }

  /** Reads a document, or returns `undefined` if there is none. */
  tryGet(id: string, options: AbortableOrIndex = {}): Promise<Stored<T> | undefined> {
    return unlessMissing(this.get(id, options));
  }

  /** Reads a document with its revision and timestamps. */
  async getEntry(id: string, options: AbortableOrIndex = {}): Promise<DocumentEntry<T>> {
    const response = await this.#scope
      .until(options)
      .call(method.getDocument, { ...this.#collection, id: text(id, 'id') });
    const { json, revision, version, createdAtMs, updatedAtMs } = expected(response.document);
    const times = { createdAt: results.date(createdAtMs), updatedAt: results.date(updatedAtMs) };
    return this.#scope.result({
      document: this.#scope.parse<Stored<T>>(json, response.typedFields),
      revision,
      version: Number(version),
      ...times,
    });
  }

  /** The matching documents of all pages, at one revision. */
  find<const P extends Projection<T, P> | undefined = undefined, R extends string = never>(
    filter: DocumentFilter<T>,
    options: FindOptions<P, R> = {},
  ): Results<Found<T, P, R>> {
    return resultsOf(() => {
      const { scope, limit, skip, ...rest } = this.#scope.forCall(options, { ...FIND_ONE, limit: uint32 });
      const request = { ...this.#collection, filterJson: filterJson(filter, 'filter'), ...rest };
      const read = async ({ offset, ...page }: PageRequest): Promise<Page<Found<T, P, R>>> => {
        const response = await scope.call(method.find, { ...request, ...page, skip: offset });
        const documents = response.documents.map(({ json }) => scope.parse<Found<T, P, R>>(json, response.typedFields));
        return this.#scope.result(results.page(documents, response));
      };
      return pages(read, { pageLimit: scope.pageLimit, limit, offset: skip });
    });
  }

  /** The first matching document, or `undefined` if there is none. */
  async findOne<const P extends Projection<T, P> | undefined = undefined, R extends string = never>(
    filter: DocumentFilter<T>,
    options: Omit<FindOptions<P, R>, 'limit'> = {},
  ): Promise<Found<T, P, R> | undefined> {
    this.#scope.forCall(options, FIND_ONE);
    return (await this.find<P, R>(filter, { ...options, limit: 1 }).toArray())[0];
  }

  async count(filter: DocumentFilter<T>, options: AbortableOrIndex = {}): Promise<number> {
    const request = { ...this.#collection, filterJson: filterJson(filter, 'filter') };
    return Number((await this.#scope.until(options).call(method.countDocuments, request)).count);
  }

  /** The distinct values of a field in the matching documents, sorted; at most 10,000. */
  async distinct<Field extends (keyof Stored<T> & string) | `${string}.${string}`>(
    field: Field,
    filter: DocumentFilter<T>,
    options: Abortable = {},
  ): Promise<DistinctValue<Stored<T>, Field>[]> {
    const request = { ...this.#collection, field: text(field, 'field'), filterJson: filterJson(filter, 'filter') };
    const scope = this.#scope.until(options);
    const response = await scope.call(method.distinct, request);
    return response.valuesJson.map((json) => scope.parse(json, response.typedFields));
  }

  /** Runs an aggregation pipeline in the store, at one revision. `R` is the type of its results, and is not checked. */
  aggregate<R = Record<string, unknown>>(pipeline: readonly (Stage | JsonText)[], options: Abortable = {}): Results<R> {
    return resultsOf(() => {
      const scope = this.#scope.until(options);
      const pipelineJson = `[${listOf(expressionJson)(pipeline, 'pipeline').join(',')}]`;
      return pages(async ({ cursor }) => {
        const response = await scope.call(method.aggregate, { ...this.#collection, pipelineJson, cursor });
        return {
          items: response.documentsJson.map((json) => scope.parse<R>(json, response.typedFields)),
          nextCursor: response.nextCursor,
        };
      }, scope);
    });
  }

  /** Updates all matching documents at one revision; at most 4,000. */
  update(filter: DocumentFilter<T>, update: Update<T>, options: UpdateOptions = {}): Promise<Updated> {
    return this.#scope.write(async () => {
      return this.#update(filter, update, this.#scope.forCall(options, { ...UPDATE_ONE, limit: positive }));
    });
  }

  /** Updates the first matching document, in the order of the ids. */
  updateOne(
    filter: DocumentFilter<T>,
    update: Update<T>,
    options: Omit<UpdateOptions, 'limit'> = {},
  ): Promise<Updated> {
    return this.#scope.write(async () => {
      return this.#update(filter, update, { ...this.#scope.forCall(options, UPDATE_ONE), limit: 1n });
    });
  }

  /** Updates the first matching document, and returns the updated version, or `undefined` if none matches. */
  findAndUpdate<const P extends Projection<T, P> | undefined = undefined>(
    filter: DocumentFilter<T>,
    update: Update<T>,
    options: FindAndUpdateOptions<P> = {},
  ): Promise<Found<T, P> | undefined> {
    return this.#scope.write(async () => {
      const { scope, upsert, ...rest } = this.#scope.forCall(options, {
        ...UPDATE_ONE,
        sort,
        projection,
        before: flag,
      });
      const request = { ...this.#collection, ...modification({ filter, update, upsert }), ...rest };
      const response = await scope.call(method.findAndUpdate, request);
      return response.document && scope.parse<Found<T, P>>(response.document.json, response.typedFields);
    });
  }

  /** Replaces a whole document, and returns the revision of the change. */
  replace(
    id: string,
    document: T | JsonText,
    options: { upsert?: boolean; ifRevision?: bigint } & Abortable = {},
  ): Promise<bigint> {
    return this.#scope.write(async () => {
      const { scope, ...rest } = this.#scope.forCall(options, UPDATE_ONE);
      const target = { ...this.#collection, id: text(id, 'id') };
      let documentJson = jsonObject(document, 'document');
      if (scope.keepsSpellings && !(document instanceof JsonText)) {
        const found = await unlessMissing(scope.call(method.getDocument, { ...target, read: LINEARIZABLE }));
        const stored = found?.document?.json;
        if (stored) documentJson = keepSpellings(documentJson, stored, scope.parse(stored, found.typedFields));
      }
      return (await scope.call(method.replace, { ...target, documentJson, ...rest })).revision;
    });
  }

  /** Deletes all matching documents at one revision, at most 4,000, and returns their number. */
  delete(filter: DocumentFilter<T>, options: ChangeOptions = {}): Promise<number> {
    return this.#scope.write(async () => {
      return this.#delete(filter, this.#scope.forCall(options, { ...DELETE_ONE, limit: positive }));
    });
  }

  /** Deletes the first matching document, in id order, and returns the number of deleted documents. */
  deleteOne(filter: DocumentFilter<T>, options: Omit<ChangeOptions, 'limit'> = {}): Promise<number> {
    return this.#scope.write(async () => {
      return this.#delete(filter, { ...this.#scope.forCall(options, DELETE_ONE), limit: 1n });
    });
  }

  /**
   * Executes inserts, updates and deletions atomically and in order. On error, `details.operation` is the failed one's index.
   *
   * On a cluster it is one round trip for up to 1,024 operations, except in a transaction from `begin`.
   */
  bulkWrite(operations: readonly BulkOperation<T>[], options: Abortable = {}): Promise<BulkResult> {
    const { transactionId: outer } = this.#scope.settings;
    // Inside the caller's transaction, any error must block the commit, or the operations before the failed one would
    // be written.
    return this.#scope.connection.writes.trackStrictly(outer, async () => {
      const scope = this.#scope.until(options);
      const steps = listOf(bulkStep)(operations, 'operations');
      if (outer !== undefined || steps.length === 0) return runSteps(steps, scope, this.#collection);
      return new Transactions(scope).run(({ transactionId }) =>
        runSteps(steps, scope.with({ transactionId }), this.#collection, { commit: {} }),
      );
    });
  }

  /**
   * Updates any number of documents, each once, but not atomically. `details.after` of an error says how far it got.
   *
   * If `details.until` is set too, the batch up to that id was applied either completely or not at all. Check its documents, and
   * resume after `until` if they changed.
   */
  updateInBatches(
    filter: DocumentFilter<T>,
    update: Update<T>,
    options: InBatchesOptions = {},
  ): Promise<Pick<Updated, 'matched' | 'modified'>> {
    return this.#scope.write(async () => {
      const { scope, after = '' } = this.#scope.forCall(options, { after: text });
      const request = { ...this.#collection, updateJson: updateJson(update, 'update') };
      return inBatches(scope, {
        collection: this.#collection,
        filter,
        after,
        change: (batch) => scope.call(method.update, { ...request, filterJson: batch }),
      });
    });
  }

  /**
   * Deletes any number of documents, but not atomically, and returns their number.
   *
   * After an error, resume as described for `updateInBatches`.
   */
  deleteInBatches(filter: DocumentFilter<T>, options: InBatchesOptions = {}): Promise<number> {
    return this.#scope.write(async () => {
      const { scope, after = '' } = this.#scope.forCall(options, { after: text });
      const { modified } = await inBatches(scope, {
        collection: this.#collection,
        filter,
        after,
        change: async (batch) => {
          const { deleted } = await scope.call(method.deleteDocuments, { ...this.#collection, filterJson: batch });
          return { matched: deleted, modified: deleted };
        },
      });
      return modified;
    });
  }

  /** Lets another service use the collection. It replaces an earlier grant. Only on a cluster. */
  grant(service: string, permission: Permission, options: GrantOptions = {}): Promise<void> {
    return this.#scope.write(async () => {
      const { scope, ...terms } = this.#scope.forCall(options, { reason: text, ttlMs: positive });
      await scope.call(method.grantAccess, {
        ...this.#collection,
        targetService: nonEmptyText(service, 'service'),
        permission: declarations.permission(permission, 'permission'),
        ...terms,
      });
    });
  }

  /** Revokes a service's grant, and returns whether it had one. */
  async revoke(service: string, options: Abortable = {}): Promise<boolean> {
    const revoking = this.#scope.write(async () => {
      const request = { ...this.#collection, targetService: nonEmptyText(service, 'service') };
      return this.#scope.until(options).call(method.revokeAccess, request);
    });
    return (await unlessMissing(revoking, 'grant')) !== undefined;
  }

  /** Streams the changes of matching documents; `key` is the id. A document that stops matching appears as deleted. */
  watch(filter: DocumentFilter<T>, options: WatchOptions = {}): Watch<Stored<T>> {
    const { scope, ...start } = this.#scope.forCall(options, WATCH);
    let typedFields: TypedField[] = [];
    return new Watch(scope, {
      what: { case: 'documents', value: { ...this.#collection, filterJson: filterJson(filter, 'filter') } },
      prepare: async (signal) => {
        const { raw, dates = 'declared' } = scope.settings;
        if (raw || dates !== 'declared') return;
        typedFields = (await scope.until({ signal }).call(method.find, { ...this.#collection, limit: 0 })).typedFields;
      },
      convert: (change, revision) => {
        if (change.case !== 'document') return undefined;
        const { id: key, now, before } = change.value;
        return changeOf({ key, now, before, revision }, ({ json }) => scope.parse<Stored<T>>(json, typedFields));
      },
      ...start,
    });
  }

  async #insert(documentsJson: string[], options: AbortableOrIndex): Promise<string[]> {
    const response = await this.#scope.until(options).call(method.insert, { ...this.#collection, documentsJson });
    return response.results.map(({ id }) => id);
  }

  async #update(filter: unknown, update: unknown, { scope, upsert, ...rest }: CheckedChange): Promise<Updated> {
    const request = { ...this.#collection, ...modification({ filter, update, upsert }), ...rest };
    const { revision, matched, modified, upsertedId } = await scope.call(method.update, request);
    return this.#scope.result({
      revision,
      matched: Number(matched),
      modified: Number(modified),
      ...(upsertedId && { upsertedId }),
    });
  }

  async #delete(filter: unknown, { scope, ...rest }: CheckedChange): Promise<number> {
    const request = { ...this.#collection, filterJson: filterJson(filter, 'filter'), ...rest };
    return Number((await scope.call(method.deleteDocuments, request)).deleted);
  }
}
