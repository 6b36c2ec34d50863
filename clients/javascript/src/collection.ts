// JSON documents in a collection of a cluster, with filters and updates in the notation of MongoDB.

import { expected, invalid, unlessMissing } from './errors.js';
import { Broker } from './generated/meshstore/v1/broker_pb.js';
import { between, flag, listOf, members, nonEmptyText, required, text, uint64, type Check } from './input.js';
import { jsonObject, type JsonText } from './json.js';
import { pages, type PageRequest } from './pages.js';
import * as requests from './requests.js';
import * as results from './results.js';
import type { Scope } from './scope.js';
import type { Page, Sort } from './types.js';
import { changeOf, Watch, WATCH, type WatchOptions } from './watch.js';

const { method } = Broker;

/** A document as it is stored: it always has an id. */
export type Stored<T> = T & { _id: string };

type ValueOrItem<V> = V extends readonly (infer Item)[] ? Item | V : V;

/** Conditions on a field of the type `V`. */
export type Comparison<V> = { [Name in '$eq' | '$ne' | '$gt' | '$gte' | '$lt' | '$lte']?: ValueOrItem<V> | null } & {
  [Name in '$in' | '$nin' | '$all']?: readonly (ValueOrItem<V> | null)[];
} & {
  $exists?: boolean;
  $type?: string | readonly string[];
  $mod?: readonly [number, number];
  $regex?: string;
  $options?: string;
  $size?: number;
  $startsWith?: string;
  $contains?: unknown;
  $elemMatch?: object;
  $not?: Comparison<V>;
};

/** Paths into members, like `address.city`. Their types are not checked. */
type Paths = { [path: `${string}.${string}`]: unknown };

/** Selects documents; `{}` selects all. */
export type DocumentFilter<T> = Paths & {
  [Field in keyof Stored<T>]?: ValueOrItem<Stored<T>[Field]> | Comparison<Stored<T>[Field]> | null;
} & { [Name in '$and' | '$or' | '$nor']?: readonly DocumentFilter<T>[] } & {
  $not?: DocumentFilter<T>;
  $text?: { $search: string };
  $comment?: string;
};

type Fields<T, V> = Paths & { [Field in keyof T]?: V };

/** Either new values of fields, or operators. */
export type Update<T> =
  | (Partial<T> & Paths)
  | ({ [Name in '$set' | '$setOnInsert' | '$min' | '$max']?: Partial<T> & Paths } & {
      [Name in '$inc' | '$mul' | '$pop']?: Fields<T, number>;
    } & {
      [Name in '$unset' | '$rename' | '$currentDate' | '$push' | '$addToSet' | '$pull' | '$pullAll']?: Fields<
        T,
        unknown
      >;
    });

export interface DocumentEntry<T> {
  document: Stored<T>;
  /** The revision that last wrote the document, for `ifRevision`. */
  revision: bigint;
  version: number;
  createdAt: Date;
  updatedAt: Date;
}

export interface Declaration {
  description?: string;
  /** The rules that documents must fit, like `{ fields: { email: { type: 'string', required: true } } }`. */
  schema?: object;
  /** Indexes to add. */
  indexes?: readonly { fields: Sort; name?: string; unique?: boolean }[];
}

export interface FindOptions {
  sort?: Sort;
  /** Default: all. */
  limit?: number;
  skip?: number;
}

export interface ChangeOptions {
  /** Changes at most so many documents, in the order of their ids. Default: all. */
  limit?: number;
  /** Throws `ConditionFailed` unless this revision last wrote each of the documents. */
  ifRevision?: bigint;
}

export interface Updated {
  revision: bigint;
  matched: number;
  modified: number;
  /** The id of the document that `upsert` has inserted. */
  upsertedId?: string;
}

/** A limit. 0 is refused: on the wire it means all, which is not what a caller who has computed it wants. */
const positive: Check<bigint> = (value, argument) => BigInt(between(1, Number.MAX_SAFE_INTEGER)(value, argument));

const CHANGE = { limit: positive, ifRevision: uint64 };

const filterJson: Check<string> = (value, argument) => {
  if (value === undefined) throw invalid(argument, 'must be given; {} selects all documents');
  return jsonObject(value, argument);
};

/** A collection of documents of the type `T`. `meshstore data typescript` generates such types from the schemas. */
export class Collection<T extends object = Record<string, unknown>> {
  readonly name: string;
  readonly #scope: Scope;
  readonly #collection: { service: string; collection: string };

  /** @internal */
  constructor(scope: Scope, { service, collection }: { service: string; collection: string }) {
    scope.connection.need('collections');
    this.name = nonEmptyText(collection, 'collection');
    this.#scope = scope;
    this.#collection = { service, collection };
  }

  /** Creates the collection, or changes what is given. Returns whether it is new. */
  declare(options: Declaration = {}): Promise<boolean> {
    return this.#scope.write(async () => {
      const index = (given: unknown, argument: string): object => {
        const checked = members(given, { fields: requests.sort, name: text, unique: flag }, argument);
        return { ...checked, fields: required(checked.fields, `${argument}.fields`) };
      };
      const checks = { description: text, schema: jsonObject, indexes: listOf(index) };
      const { description, schema, indexes } = members(options, checks);
      const request = { ...this.#collection, description, schemaJson: schema, indexes: indexes && { indexes } };
      return (await this.#scope.call(method.requestCollection, request)).created;
    });
  }

  /** Inserts a document, and returns its id. Throws `AlreadyExists` if the id or a unique value is taken. */
  insert(document: T | JsonText): Promise<string> {
    return this.#scope.write(async () => {
      return expected((await this.#insert([jsonObject(document, 'document')]))[0]);
    });
  }

  /** Inserts 1 to 1,024 documents, all or none, and returns their ids. */
  insertMany(documents: readonly (T | JsonText)[]): Promise<string[]> {
    return this.#scope.write(async () => {
      return this.#insert(listOf(jsonObject)(documents, 'documents'));
    });
  }

  /** Reads a document. Throws `NotFound` if there is none. */
  async get(id: string): Promise<Stored<T>> {
    return (await this.getEntry(id)).document;
  }

  /** Reads a document, or returns `undefined` if there is none. */
  tryGet(id: string): Promise<Stored<T> | undefined> {
    return unlessMissing(this.get(id));
  }

  /** Reads a document with its revision and times. */
  async getEntry(id: string): Promise<DocumentEntry<T>> {
    const answer = await this.#scope.call(method.getDocument, { ...this.#collection, id: text(id, 'id') });
    const { json, revision, version, createdAtMs, updatedAtMs } = expected(answer.document);
    const times = { createdAt: results.date(createdAtMs), updatedAt: results.date(updatedAtMs) };
    return { document: this.#scope.parse(json), revision, version: Number(version), ...times };
  }

  /** Yields the matching documents of all pages, at one revision. Pages are read as the loop needs them. */
  async *find(filter: DocumentFilter<T>, options: FindOptions = {}): AsyncGenerator<Stored<T>, void> {
    const { sort, limit, skip } = members(options, { sort: requests.sort, limit: requests.RANGE.limit, skip: uint64 });
    const request = { ...this.#collection, filterJson: filterJson(filter, 'filter'), sort };
    const read = async ({ offset, ...page }: PageRequest): Promise<Page<{ json: string }>> => {
      const answer = await this.#scope.call(method.find, { ...request, ...page, skip: offset });
      return results.page(answer.documents, answer);
    };
    for await (const documents of pages(read, { pageLimit: this.#scope.pageLimit, limit, offset: skip })) {
      for (const { json } of documents) yield this.#scope.parse<Stored<T>>(json);
    }
  }

  async count(filter: DocumentFilter<T>): Promise<number> {
    const request = { ...this.#collection, filterJson: filterJson(filter, 'filter') };
    return Number((await this.#scope.call(method.countDocuments, request)).count);
  }

  /** Changes all matching documents at one revision. With `upsert`, inserts one if none matches. */
  update(
    filter: DocumentFilter<T>,
    update: Update<T>,
    options: ChangeOptions & { upsert?: boolean } = {},
  ): Promise<Updated> {
    return this.#scope.write(async () => {
      const { revision, matched, modified, upsertedId } = await this.#scope.call(method.update, {
        ...this.#collection,
        filterJson: filterJson(filter, 'filter'),
        updateJson: jsonObject(update, 'update'),
        ...members(options, { ...CHANGE, upsert: flag }),
      });
      return { revision, matched: Number(matched), modified: Number(modified), ...(upsertedId && { upsertedId }) };
    });
  }

  /** Replaces a whole document, and returns the revision of the change. */
  replace(
    id: string,
    document: T | JsonText,
    options: { upsert?: boolean; ifRevision?: bigint } = {},
  ): Promise<bigint> {
    return this.#scope.write(async () => {
      const content = { id: text(id, 'id'), documentJson: jsonObject(document, 'document') };
      const request = { ...this.#collection, ...content, ...members(options, { upsert: flag, ifRevision: uint64 }) };
      return (await this.#scope.call(method.replace, request)).revision;
    });
  }

  /** Deletes all matching documents at one revision, and returns their number. */
  delete(filter: DocumentFilter<T>, options: ChangeOptions = {}): Promise<number> {
    return this.#scope.write(async () => {
      const request = { ...this.#collection, filterJson: filterJson(filter, 'filter'), ...members(options, CHANGE) };
      return Number((await this.#scope.call(method.deleteDocuments, request)).deleted);
    });
  }

  /** Streams the changes of matching documents; `key` is the id. A document that stops matching appears as deleted. */
  watch(filter: DocumentFilter<T>, options: WatchOptions = {}): Watch<Stored<T>> {
    return new Watch(this.#scope.watching(), {
      what: { case: 'documents', value: { ...this.#collection, filterJson: filterJson(filter, 'filter') } },
      convert: (change, revision) => {
        if (change.case !== 'document') return undefined;
        const { id: key, now, before } = change.value;
        return changeOf({ key, now, before, revision }, ({ json }) => this.#scope.parse<Stored<T>>(json));
      },
      ...members(options, WATCH),
    });
  }

  async #insert(documentsJson: string[]): Promise<string[]> {
    return (await this.#scope.call(method.insert, { ...this.#collection, documentsJson })).results.map(({ id }) => id);
  }
}
