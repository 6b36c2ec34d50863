// The arguments and results of calls for values and namespaces.

import type { JsonText } from './json.js';
import type { Lease } from './leases.js';

/** The attributes that callers attach to a value or a namespace: any JSON object. */
export type Metadata = Record<string, unknown>;

/** The system metadata of a value. */
export interface Info {
  createdAt: Date;
  updatedAt: Date;
  /** The revision that created the value. */
  createRevision: bigint;
  /** The revision that last wrote the value. */
  revision: bigint;
  /** The revision that last wrote the metadata; 0 if there is no metadata, or it was not requested. */
  metadataRevision: bigint;
  /** Starts at 1 and is incremented by each subsequent write. */
  version: number;
  /** The caller that last wrote the value. */
  principal: string;
}

export interface Entry<T> {
  key: string;
  value: T;
  /** Only with `includeMetadata`. */
  metadata?: Metadata;
  info: Info;
}

/** A stored version of a value, or its deletion. */
export type Version<T> = ({ deleted: false } & Entry<T>) | { deleted: true; revision: bigint; deletedAt: Date };

export interface Saved {
  revision: bigint;
  /** 0 in a transaction, or if an earlier attempt is known to have been applied but its result is unavailable. */
  version: number;
}

/** A condition on the current value. Version 0 and revision 0 mean that the value does not exist. */
export type Condition = { exists: boolean } | { version: number } | { revision: bigint };

export type Operator =
  'eq' | 'ne' | 'gt' | 'gte' | 'lt' | 'lte' | 'contains' | 'startsWith' | 'endsWith' | 'in' | 'nin';

/** Selects values. `field` is a path like `address.city`, or `$key`, `$value`, `$metadata.PATH`. `{ and: [] }` selects all. */
export type Filter =
  | { field: string; operator: Operator; value: unknown }
  | { and: readonly Filter[] }
  | { or: readonly Filter[] }
  | { not: Filter };

/** A filter on values in MongoDB's notation, as for documents. It can also name `$key`, `$value` and `$metadata`. */
export type ValueFilter = Record<string, unknown> & Partial<Record<'field' | 'operator' | 'and' | 'or' | 'not', never>>;

export interface SortField {
  field: string;
  /** Default: `asc`. */
  order?: 'asc' | 'desc';
}

/** `{ field: 'age', order: 'desc' }`, several of those, or `{ age: -1, name: 1 }` as in MongoDB. */
export type Sort = SortField | readonly SortField[] | Readonly<Record<string, 1 | -1>>;

/** The options of a call with one argument. A number is ignored: it is the index that `keys.map(values.get, values)` passes. */
export type AbortableOrIndex = Abortable | number;

export interface Abortable {
  /** Stops waiting for the response, and cancels retries. A write that was sent may still be applied. */
  signal?: AbortSignal | undefined;
}

/** Items for use with `for await`, fetched lazily. */
export interface Results<T> extends AsyncGenerator<T, void> {
  /** Reads all remaining items. */
  toArray(): Promise<T[]>;
}

/**
 * Which values are read as a `Date`. `declared`: those that were written as a `Date` or a Python `datetime`, and the
 * `datetime` fields of a schema. `written`: only those written as a `Date`. `none`: no values.
 */
export type Dates = 'written' | 'declared' | 'none';

export interface ScopeOptions extends Abortable {
  /** Makes the calls part of this transaction. */
  transactionId?: string | undefined;
  /** Returns JSON values and metadata as `JsonText`, instead of parsing them. */
  raw?: boolean;
  /** Default: `declared`. */
  dates?: Dates;
}

export interface GetOptions extends Abortable {
  includeMetadata?: boolean;
  /** Reads the version that was current at this revision, if the namespace keeps it. */
  asOfRevision?: bigint;
}

export interface GetManyOptions extends Abortable {
  includeMetadata?: boolean;
  /** Reads at the revision of a page that was listed with `keepRevision` a few seconds ago. */
  revision?: bigint;
}

export interface ConditionOptions extends Abortable {
  condition?: Condition;
}

export interface SetOptions extends ValueOptions, ConditionOptions {}

/** How a value is written. */
export interface ValueOptions {
  /** Merged into the value's existing metadata. */
  metadata?: Metadata | JsonText;
  /** Default: true. */
  overwrite?: boolean;
  /** The value expires after this time, at most 10 years. Default: no expiry, which clears any existing TTL. */
  ttlMs?: number;
  /** The value is deleted when this lease ends. Only on a cluster. */
  lease?: Lease | bigint;
}

/** The result of an increment by a `By`. An integer beyond 2^53 is a `bigint`. */
export type Sum<By> = By extends bigint ? number | bigint : number;

export interface IncrementOptions extends Abortable {
  /** The time to live of the value if this call creates it. Later increments do not prolong it. */
  ttlMs?: number;
}

/** One of several values to write. Its options override those of the call. */
export interface SetEntry<T> extends ValueOptions {
  key: string;
  value: T;
  condition?: Condition;
}

export interface BatchOptions extends Abortable {
  /** Changes the keys that can be changed, and returns an error for each of the others. Default: all or none. */
  perKey?: boolean;
}

export interface SetManyOptions extends BatchOptions, Omit<SetOptions, 'condition'> {}

export type Deletion = string | { key: string; condition?: Condition };

export interface SetResult {
  key: string;
  version: number;
  /** Why the value was not written. */
  error?: string;
}

export interface DeleteResult {
  key: string;
  deleted: boolean;
  /** Why the value was not deleted. */
  error?: string;
}

export interface Range extends Abortable {
  /** Default: no limit, or 100 when reading a single page. */
  limit?: number;
  offset?: number | bigint;
}

export interface ListOptions extends Range {
  /** `*` matches any characters, and `\*` a literal asterisk. */
  pattern?: string;
}

export interface QueryOptions extends Range {
  sort?: Sort;
  includeMetadata?: boolean;
}

export interface Cursor {
  /** The `nextCursor` of the previous page. */
  cursor?: string | undefined;
}

export interface Page<T> {
  items: T[];
  /** Absent on the last page. */
  nextCursor?: string;
  /** The revision that all pages of the list show. */
  revision: bigint;
}

/** The query plan of a page. */
export interface Explanation {
  access: 'scan' | 'keys' | 'index';
  index?: { name: string; fields: number; ranges: number; ordered: boolean };
  /** Whether the values were sorted in memory. */
  sorted: boolean;
  keysExamined: number;
  valuesExamined: number;
  /** Indexes that the query could not use, because they are still being built. */
  building: string[];
}

export interface SetMetadataOptions extends Abortable {
  /** Whether to keep existing members that are not specified. Default: true. */
  merge?: boolean;
  /** Writes only if this is the `metadataRevision` of the value. */
  ifMetadataRevision?: bigint;
}

export interface Index {
  name: string;
  fields: Required<SortField>[];
  /** Whether the index is complete, so that queries use it. */
  ready: boolean;
  /** How many values were read to build it. */
  built: number;
}

export interface NamespaceSettings {
  metadata?: Metadata | JsonText;
  /** How many older versions of each value are kept, at most 64. */
  history?: number;
  /** 0: no limit. */
  maxEntries?: number;
  /** 0: no limit. */
  maxBytes?: number;
}

export interface NamespaceInfo extends Required<NamespaceSettings> {
  name: string;
  metadata: Metadata;
  entries: number;
  bytes: number;
  indexes: Index[];
  info: Omit<Info, 'metadataRevision' | 'principal'>;
}

export interface Status {
  healthy: boolean;
  /** The number of values in all namespaces. */
  size: number;
  bytes: number;
  namespaces: number;
  /** How many values all namespaces may hold; absent if one of them has no limit. */
  capacity?: number;
}

export interface TransactionOptions extends Abortable {
  /** Default: `serializable`. */
  isolation?: 'serializable' | 'read-committed' | 'read-uncommitted';
  /** The transaction is aborted after this time, at most 300,000. Default: 30,000. */
  timeoutMs?: number;
}

export interface RunOptions extends TransactionOptions {
  /** No further attempt begins after this time. Default: 30,000, or `timeoutMs` if that is longer. */
  deadlineMs?: number;
}

export interface Begun {
  transactionId: string;
  /** The revision at which the transaction began. */
  revision: bigint;
  expiresInMs: number;
}
