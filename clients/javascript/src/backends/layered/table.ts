// The values of one namespace, as one call sees them. A value is invisible from the moment it expires, although the sweeper
// removes it only later.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';

import { expected } from '../../errors.js';
import { NamespaceRecordSchema, ValueRecordSchema, type NamespaceRecord } from '../../generated/layered/records_pb.js';
import { VersionSchema, type Version } from '../../generated/meshstore/v1/common_pb.js';
import * as v1 from '../../generated/meshstore/v1/storage_pb.js';
import { randomId } from './database.js';
import type { Deadline } from './deadline.js';
import * as layout from './records/layout.js';
import { viewTooOld, type Workspace } from './records/snapshot.js';
import { chunks, scan } from './records/view.js';

const { keyOf, MARK } = layout;

export const DEFAULT_NAMESPACE = 'default';
/** Holds the keys of etcd's clients in a cluster. Every backend spares it when all namespaces are cleared. */
export const ETCD_NAMESPACE = 'etcd';

/** Larger values have their content in a record of its own, which a write need neither read nor copy to the undo log. */
const INLINE_BYTES = 8_192n;
const CONTENTS_AT_ONCE = 16;

export interface CallContext extends Workspace {
  /** The revision that the call's changes get. */
  revision: bigint;
  deadline: Deadline;
}

/** A `ValueRecord` with its entry decoded. */
export interface StoredValue {
  entry: v1.StorageEntry;
  contentKey: string;
  bytes: bigint;
  expiresAtMs: bigint;
}

export class Table {
  /** The counts here include expired values; the counts that `show` returns do not. */
  readonly info: v1.NamespaceInfo;
  readonly exists: boolean;
  readonly #context: CallContext;
  readonly #record: NamespaceRecord;
  #isChanged = false;

  /** Without a stored record the namespace is empty, and a change creates it. */
  constructor(context: CallContext, name: string, stored: Uint8Array | undefined) {
    this.#context = context;
    this.#record = fromBinary(NamespaceRecordSchema, stored ?? new Uint8Array());
    this.exists = stored !== undefined || name === DEFAULT_NAMESPACE;
    this.info = stored
      ? fromBinary(v1.NamespaceInfoSchema, this.#record.info)
      : create(v1.NamespaceInfoSchema, { name, settings: {}, metadataJson: '{}', version: {} });
    this.#record.prefix ||= this.#newPrefix();
  }

  get changedRevision(): bigint {
    return this.#record.changedRevision;
  }

  recordKey(key: string): string {
    return this.#record.prefix + layout.VALUES + key;
  }

  async show(): Promise<v1.NamespaceInfo> {
    const shown = { ...this.info };
    if (!this.#mayHaveExpired) return shown;
    for await (const keys of scan(this.#context.draft, layout.below(this.#expiries, this.#context.nowMs + 1n))) {
      shown.entries -= BigInt(keys.length);
      for (const key of keys) shown.bytes -= layout.numberIn(key, this.#expiries, 1);
    }
    return shown;
  }

  async value(key: string): Promise<StoredValue | undefined> {
    return (await this.values([key]))[0];
  }

  /** The values that exist, in the order of the keys. */
  async values(keys: string[]): Promise<StoredValue[]> {
    return (await this.#stored(keys)).filter(({ expiresAtMs }) => !this.#hasPassed(expiresAtMs));
  }

  /** Yields the entries with their content. */
  async *entries(values: StoredValue[]): AsyncGenerator<v1.StorageEntry, void> {
    const { draft, snapshot, deadline } = this.#context;
    for (const some of chunks(values, CONTENTS_AT_ONCE)) {
      deadline.check();
      const contents = await draft.get(some.flatMap(({ contentKey }) => contentKey || []));
      if (contents.includes(undefined)) throw viewTooOld(snapshot.revision);
      for (const { entry, contentKey } of some) {
        yield contentKey ? { ...entry, value: fromBinary(v1.StorageValueSchema, expected(contents.shift())) } : entry;
      }
    }
  }

  async entry(value: StoredValue): Promise<v1.StorageEntry> {
    return expected((await this.entries([value]).next()).value ?? undefined);
  }

  /** Yields the keys that have a prefix, in order and in batches, starting at `from`. */
  async *keys({ prefix = '', from = prefix }: { prefix?: string; from?: string }): AsyncGenerator<string[], void> {
    const range = { ...layout.withPrefix(this.recordKey(prefix)), from: this.recordKey(from) };
    const start = this.recordKey('').length;
    for await (const recordKeys of scan(this.#context.draft, range)) {
      this.#context.deadline.check();
      const keys = recordKeys.map((key) => key.slice(start));
      yield this.#mayHaveExpired ? (await this.values(keys)).map(({ entry }) => entry.key) : keys;
    }
  }

  async put({ entry, contentKey, bytes, expiresAtMs }: StoredValue): Promise<void> {
    const { draft } = this.#context;
    for (const present of await this.#stored([entry.key])) {
      this.remove(present.contentKey === contentKey ? { ...present, contentKey: '' } : present);
    }
    const record = create(ValueRecordSchema, { contentKey, bytes, expiresAtMs });
    if (entry.value && bytes > INLINE_BYTES) {
      record.contentKey = this.#record.prefix + layout.CONTENTS + randomId();
      draft.set(record.contentKey, toBinary(v1.StorageValueSchema, entry.value));
    }
    record.entry = toBinary(v1.StorageEntrySchema, record.contentKey ? { ...entry, value: undefined } : entry);
    draft.set(this.recordKey(entry.key), toBinary(ValueRecordSchema, record));
    if (expiresAtMs > 0n) {
      draft.set(keyOf(this.#expiries, expiresAtMs, bytes, entry.key), MARK);
      if (this.#record.nextExpiryMs === 0n || expiresAtMs < this.#record.nextExpiryMs) this.#expireAt(expiresAtMs);
    }
    this.#count(1n, bytes);
  }

  remove({ entry, contentKey, bytes, expiresAtMs }: StoredValue): void {
    const { draft, snapshot } = this.#context;
    draft.set(this.recordKey(entry.key), undefined);
    if (contentKey) draft.retire(contentKey, snapshot.revision, bytes);
    if (expiresAtMs > 0n) draft.set(keyOf(this.#expiries, expiresAtMs, bytes, entry.key), undefined);
    this.#count(-1n, -bytes);
  }

  /** Removes some expired values, and returns whether there may be more. */
  async removeExpired(): Promise<boolean> {
    if (!this.#mayHaveExpired) return false;
    const timeOf = (key: string): bigint => layout.numberIn(key, this.#expiries, 0);
    const earliest = async (): Promise<string[]> =>
      (await scan(this.#context.draft, layout.withPrefix(this.#expiries)).next()).value ?? [];
    const due = (await earliest()).filter((key) => this.#hasPassed(timeOf(key)));
    for (const value of await this.#stored(due.map((key) => layout.textIn(key, this.#expiries, 2)))) this.remove(value);
    const [next] = await earliest();
    this.#expireAt(next === undefined ? 0n : timeOf(next));
    return this.#mayHaveExpired;
  }

  /** Switches to a new prefix and leaves the old values to the sweeper, so the commit is small at any size. */
  clear(): void {
    this.#context.draft.set(layout.GARBAGE + this.#record.prefix, MARK);
    this.#record.prefix = this.#newPrefix();
    this.#expireAt(0n);
    this.#count(-this.info.entries, -this.info.bytes);
    this.touch();
  }

  delete(): void {
    this.clear();
    this.#context.draft.set(layout.NAMESPACES + this.info.name, undefined);
    this.#isChanged = false;
  }

  /** Gives the namespace itself a new version. */
  touch(): void {
    this.info.version = create(VersionSchema, nextVersion(this.#context, this.info.version));
    this.#isChanged = true;
  }

  /** Writes the record of the namespace, if anything has changed. */
  save(): void {
    if (!this.#isChanged) return;
    if (!this.info.version?.version) this.touch();
    const { draft, revision: changedRevision } = this.#context;
    const record = { ...this.#record, info: toBinary(v1.NamespaceInfoSchema, this.info), changedRevision };
    draft.set(layout.NAMESPACES + this.info.name, toBinary(NamespaceRecordSchema, record));
  }

  get #expiries(): string {
    return this.#record.prefix + layout.EXPIRIES;
  }

  get #mayHaveExpired(): boolean {
    return this.#hasPassed(this.#record.nextExpiryMs);
  }

  #hasPassed(timeMs: bigint): boolean {
    return timeMs > 0n && timeMs <= this.#context.nowMs;
  }

  #expireAt(timeMs: bigint): void {
    const { draft } = this.#context;
    const formerMs = this.#record.nextExpiryMs;
    if (formerMs > 0n) draft.set(keyOf(layout.EXPIRIES, formerMs, this.info.name), undefined);
    if (timeMs > 0n) draft.set(keyOf(layout.EXPIRIES, timeMs, this.info.name), MARK);
    this.#record.nextExpiryMs = timeMs;
    this.#isChanged = true;
  }

  #newPrefix(): string {
    const prefix = layout.newDataPrefix();
    this.#context.draft.markUnused(prefix);
    return prefix;
  }

  #count(entries: bigint, bytes: bigint): void {
    this.info.entries += entries;
    this.info.bytes += bytes;
    this.#isChanged = true;
  }

  async #stored(keys: string[]): Promise<StoredValue[]> {
    const found = await this.#context.draft.get(keys.map((key) => this.recordKey(key)));
    const records = found.flatMap((stored) => (stored ? [fromBinary(ValueRecordSchema, stored)] : []));
    return records.map((record) => ({ ...record, entry: fromBinary(v1.StorageEntrySchema, record.entry) }));
  }
}

type Stamps = Omit<Version, '$typeName'>;

/** The next version of an object that the call writes. Two writes in one transaction increment it only once. */
export function nextVersion({ revision, nowMs }: CallContext, present: Stamps | undefined): Stamps {
  return {
    createdAtMs: present?.version ? present.createdAtMs : nowMs,
    createRevision: present?.version ? present.createRevision : revision,
    updatedAtMs: nowMs,
    modRevision: revision,
    version: (present?.version ?? 0n) + (present?.modRevision === revision ? 0n : 1n),
  };
}
