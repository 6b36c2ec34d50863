// The object stores of the database, as one call sees them in its IndexedDB transaction.
//
// Values and namespaces are stored as the protobuf messages of the API, whose encoding does not change.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { DBSchema, IDBPTransaction } from 'idb';

import { invalid, notFound, ViewTooOld } from '../../errors.js';
import { VersionSchema, type Version } from '../../generated/meshstore/v1/common_pb.js';
import * as v1 from '../../generated/meshstore/v1/storage_pb.js';
import { checkName, compareTexts } from './rules.js';

export const DEFAULT_NAMESPACE = 'default';
export const STORES = ['values', 'namespaces', 'state'] as const;

const PAGE_DEFAULT = 100;

export interface Schema extends DBSchema {
  values: { key: [namespace: string, key: string]; value: Uint8Array };
  namespaces: { key: string; value: Uint8Array };
  state: { key: 'revision'; value: bigint };
}

export type Transaction = IDBPTransaction<Schema, typeof STORES, 'readwrite'>;

export class Tables {
  /** The revision that the call reads. After its first change, the one that it makes. */
  revision: bigint;
  readonly nowMs = BigInt(Date.now());
  readonly #transaction: Transaction;
  #changed = false;

  private constructor(transaction: Transaction, revision: bigint) {
    this.#transaction = transaction;
    this.revision = revision;
  }

  static async of(transaction: Transaction): Promise<Tables> {
    return new Tables(transaction, (await transaction.objectStore('state').get('revision')) ?? 0n);
  }

  /** Notes that the call changes something, and returns the next version of what it changes. */
  async change(present?: Omit<Version, '$typeName'>): Promise<Omit<Version, '$typeName'>> {
    if (!this.#changed) {
      this.revision += 1n;
      await this.#transaction.objectStore('state').put(this.revision, 'revision');
    }
    this.#changed = true;
    return {
      createdAtMs: present?.version ? present.createdAtMs : this.nowMs,
      createRevision: present?.version ? present.createRevision : this.revision,
      updatedAtMs: this.nowMs,
      modRevision: this.revision,
      version: (present?.version ?? 0n) + 1n,
    };
  }

  async findNamespace(name: string): Promise<v1.NamespaceInfo | undefined> {
    checkName(name);
    const stored = await this.#transaction.objectStore('namespaces').get(name);
    if (stored) return fromBinary(v1.NamespaceInfoSchema, stored);
    return name === DEFAULT_NAMESPACE ? emptyNamespace(name) : undefined;
  }

  async namespace(name: string): Promise<v1.NamespaceInfo> {
    const found = await this.findNamespace(name);
    if (!found) throw notFound('namespace', name);
    return found;
  }

  async namespaces(): Promise<v1.NamespaceInfo[]> {
    const names = new Set([DEFAULT_NAMESPACE, ...(await this.#transaction.objectStore('namespaces').getAllKeys())]);
    return Promise.all([...names].toSorted(compareTexts).map((name) => this.namespace(name)));
  }

  /** Stores a namespace whose counts have changed. */
  async putNamespace(namespace: v1.NamespaceInfo): Promise<void> {
    if (!namespace.version?.version) namespace.version = create(VersionSchema, await this.change());
    await this.#transaction.objectStore('namespaces').put(toBinary(v1.NamespaceInfoSchema, namespace), namespace.name);
  }

  async deleteNamespace(name: string): Promise<void> {
    await this.deleteValues(name);
    await this.#transaction.objectStore('namespaces').delete(name);
  }

  async value(namespace: string, key: string): Promise<v1.StorageEntry | undefined> {
    const stored = await this.#transaction.objectStore('values').get([namespace, key]);
    return stored && fromBinary(v1.StorageEntrySchema, stored);
  }

  async values(namespace: string): Promise<v1.StorageEntry[]> {
    const stored = await this.#transaction.objectStore('values').getAll(rangeOf(namespace));
    return stored.map((bytes) => fromBinary(v1.StorageEntrySchema, bytes));
  }

  async keys(namespace: string): Promise<string[]> {
    const keys = await this.#transaction.objectStore('values').getAllKeys(rangeOf(namespace));
    return keys.map(([, key]) => key).toSorted(compareTexts);
  }

  async putValue(namespace: string, entry: v1.StorageEntry): Promise<void> {
    await this.#transaction.objectStore('values').put(toBinary(v1.StorageEntrySchema, entry), [namespace, entry.key]);
  }

  async deleteValue(namespace: string, key: string): Promise<void> {
    await this.change();
    await this.#transaction.objectStore('values').delete([namespace, key]);
  }

  async deleteValues(namespace: string): Promise<void> {
    await this.change();
    await this.#transaction.objectStore('values').delete(rangeOf(namespace));
  }

  /** Cuts a page from a whole list. No older revision is kept, so a cursor is valid only until the next write. */
  page<T>(all: T[], request: { limit?: number; offset?: bigint; cursor?: string }): PageSlice<T> {
    const { limit = PAGE_DEFAULT, offset = 0n, cursor } = request;
    if (cursor && offset > 0n) throw invalid('offset', 'must be 0 with a cursor');
    const start = cursor ? this.#positionOf(cursor) : Number(offset);
    const nextCursor = limit > 0 && start + limit < all.length ? `${this.revision}:${start + limit}` : '';
    return { items: all.slice(start, start + limit), nextCursor, header: { revision: this.revision } };
  }

  #positionOf(cursor: string): number {
    const [, revision, position] = /^(\d+):(\d+)$/.exec(cursor) ?? [];
    if (revision === undefined) throw invalid('cursor', 'must be the nextCursor of the previous page');
    if (BigInt(revision) === this.revision) return Number(position);
    throw new ViewTooOld(`revision ${revision} is no longer readable; start the list again without a cursor`);
  }
}

interface PageSlice<T> {
  items: T[];
  nextCursor: string;
  header: { revision: bigint };
}

export function emptyNamespace(name: string): v1.NamespaceInfo {
  return create(v1.NamespaceInfoSchema, { name, settings: {}, metadataJson: '{}', version: {} });
}

/** In IndexedDB an array is greater than every string, so this range has all keys of the namespace. */
function rangeOf(namespace: string): IDBKeyRange {
  return IDBKeyRange.bound([namespace], [namespace, []]);
}
