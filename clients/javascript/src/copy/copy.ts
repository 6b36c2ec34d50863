// Copies the namespaces of one store into another. It uses only calls that every backend has, and holds one page in memory.

import { create, toBinary } from '@bufbuild/protobuf';

import { expected, invalid, notFound, refused, unlessMissing } from '../errors.js';
import {
  SetValueSchema,
  Storage as Service,
  type NamespaceInfo,
  type SetValue,
} from '../generated/meshstore/v1/storage_pb.js';
import { flag, members } from '../input.js';
import { lookUp, readNamespaces, readValues, scopeOf, type Value } from '../reading.js';
import type { Scope } from '../scope.js';
import type { Storage } from '../storage.js';
import {
  COMPARE,
  compareStores,
  valueDifference,
  type CompareOptions,
  type StoreComparison,
  type Stores,
} from './compare.js';

const { method } = Service;

/** A batch is closed once it reaches this size, which leaves space for the target's index entries. */
const BATCH_BYTES = 1 << 20;

export interface CopyOptions extends CompareOptions {
  /** Allows copying into non-empty namespaces, replacing values that differ. Values that exist only in the target are kept. */
  overwrite?: boolean;
}

/**
 * Something that the source has, and that was not copied.
 *
 * That is an unsupported index, previous versions, or a collection that you can read. Mailboxes and other cluster data are
 * neither copied nor listed.
 */
export interface Omission {
  kind: 'index' | 'history' | 'collection';
  /** Absent for a collection. */
  namespace?: string;
  /** A human-readable description of what was omitted and why. */
  message: string;
}

/** What was copied, and the comparison of these namespaces afterwards. */
export interface CopyReport extends StoreComparison {
  namespaces: string[];
  /** How many values were written, excluding those that the target already had. */
  copied: number;
  omitted: Omission[];
}

/**
 * Copies namespaces with their settings and indexes, and values with their metadata and remaining time to live, which for a leased
 * value is that of its lease. Then compares the stores.
 *
 * Throws `Refused` and changes nothing if one of the namespaces has values in the target, unless `overwrite` is set. The copy is
 * not atomic: after a failure, repeat it with `overwrite`.
 */
export async function copyStore(source: Storage, target: Storage, options: CopyOptions = {}): Promise<CopyReport> {
  const { namespaces: names, overwrite, signal } = members(options, { ...COMPARE, overwrite: flag });
  const stores = { source: scopeOf(source, 'source', signal), target: scopeOf(target, 'target', signal) };
  if (stores.source.connection === stores.target.connection) throw invalid('target', 'must not be the source');
  const originals = await readNamespaces(stores.source, names);
  const unknown = names?.find((name) => !originals.has(name));
  if (unknown !== undefined) throw notFound('namespace', unknown);
  // Every store has this namespace. If the source has never used it, the target's is left untouched.
  if (!names && !originals.get('default')?.version?.version) originals.delete('default');
  const namespaces = [...originals.keys()];
  const present = await readNamespaces(stores.target, namespaces);
  const occupied = [...present.values()].find(({ entries }) => entries > 0n);
  if (occupied && !overwrite) {
    throw refused(`the namespace ${occupied.name} has values in the target; clear it, or copy with overwrite`);
  }

  const copier = new Copier(stores);
  for (const { name } of !names && source.supportsCollections ? await source.collections().list({ signal }) : []) {
    copier.omitted.push({ kind: 'collection', message: `the collection ${name}: only namespaces are copied` });
  }
  for (const original of originals.values()) await copier.copyNamespace(original, present.get(original.name));
  const comparison = await compareStores(source, target, { namespaces, signal });
  return { namespaces, copied: copier.copied, omitted: copier.omitted, ...comparison };
}

class Copier {
  copied = 0;
  readonly omitted: Omission[] = [];
  readonly #source: Scope;
  readonly #target: Scope;

  constructor({ source, target }: Stores) {
    this.#source = source;
    this.#target = target;
  }

  async copyNamespace(original: NamespaceInfo, present: NamespaceInfo | undefined): Promise<void> {
    const { name, metadataJson } = original;
    const { maxEntries, maxBytes } = expected(original.settings);
    // Lift the limits while copying and set them last, since a namespace may hold more than its limits allow.
    if (present) await this.#target.call(method.modifyNamespace, { name, maxEntries: 0n, maxBytes: 0n });
    else await this.#target.call(method.createNamespace, { name });
    for await (const values of readValues(this.#source, name)) await this.#write(name, values);
    const history = this.#historySetting(original);
    await this.#target.call(method.modifyNamespace, { name, metadataJson, maxEntries, maxBytes, history });
    await this.#copyIndexes(original, present);
  }

  /** The target's new `history` setting, or `undefined` to keep it. Reports older versions as omitted. */
  #historySetting({ name: namespace, settings }: NamespaceInfo): number | undefined {
    const { history } = expected(settings);
    const { name: backend, abilities } = this.#target.connection.backend;
    if (history > 0) {
      const reason = abilities.history ? 'the history begins anew in the target' : `${backend} keeps no history`;
      this.omitted.push({ kind: 'history', namespace, message: `the older versions in ${namespace}: ${reason}` });
    }
    return abilities.history && this.#source.connection.backend.abilities.history ? history : undefined;
  }

  async #copyIndexes({ name: namespace, indexes }: NamespaceInfo, present: NamespaceInfo | undefined): Promise<void> {
    const { name: backend, abilities } = this.#target.connection.backend;
    for (const { name, fields } of indexes) {
      if (!abilities.indexes) {
        const message = `the index ${name} of ${namespace}: ${backend} has no indexes`;
        this.omitted.push({ kind: 'index', namespace, message });
      } else if (!present?.indexes.some((index) => index.name === name)) {
        await this.#target.call(method.createIndex, { namespace, name, fields });
      }
    }
  }

  async #write(namespace: string, values: Value[]): Promise<void> {
    const keys = values.map(({ key }) => key);
    const copies = await lookUp(this.#target, namespace, keys);
    const sets: SetValue[] = [];
    const withOtherMetadata: Value[] = [];
    for (const value of values) {
      const copy = copies.get(value.key);
      if (copy && !valueDifference(value, copy)) continue;
      // A write would merge with the target's metadata, so differing metadata is replaced separately below.
      if (copy && copy.metadataJson !== value.metadataJson) withOtherMetadata.push(value);
      const metadataJson = copy || value.metadataJson === '{}' ? undefined : value.metadataJson;
      sets.push(create(SetValueSchema, { key: value.key, value: value.content, metadataJson, ttlMs: ttlOf(value) }));
    }
    for (const batch of batches(sets)) await this.#target.call(method.setMany, { namespace, sets: batch });
    for (const { key, metadataJson } of withOtherMetadata) {
      // The value may have expired by now.
      await unlessMissing(this.#target.call(method.setMetadata, { namespace, key, metadataJson, merge: false }));
    }
    this.copied += sets.length;
  }
}

function ttlOf({ expiresAtMs }: Value): bigint {
  return expiresAtMs === Infinity ? 0n : BigInt(Math.max(1, Math.floor(expiresAtMs - performance.now())));
}

function* batches(sets: SetValue[]): Generator<SetValue[], void> {
  let batch: SetValue[] = [];
  let bytes = 0;
  for (const set of sets) {
    batch.push(set);
    bytes += toBinary(SetValueSchema, set).length;
    if (bytes < BATCH_BYTES) continue;
    yield batch;
    batch = [];
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}
