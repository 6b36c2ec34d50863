// Compares the namespaces and values of two stores.

import { equals } from '@bufbuild/protobuf';

import { expected, notFound } from '../errors.js';
import { StorageValueSchema, type NamespaceInfo } from '../generated/meshstore/v1/storage_pb.js';
import { listOf, members, nonEmptyText, signal } from '../input.js';
import { lookUp, readExpiries, readKeys, readNamespaces, readValues, scopeOf, type Value } from '../reading.js';
import type { Scope } from '../scope.js';
import type { Storage } from '../storage.js';
import type { Abortable } from '../types.js';

const LISTED_DIFFERENCES = 100;
/** The stores' clocks differ, and copying takes time. Expiry times within this tolerance are considered equal. */
const EXPIRY_TOLERANCE_MS = 10_000;

export interface CompareOptions extends Abortable {
  /** Default: all. */
  namespaces?: readonly string[];
}

export interface Difference {
  namespace: string;
  /** Absent if the namespace itself differs. */
  key?: string;
  /** `missing`: only the source has it. `extra`: only the target has it. Otherwise the first property that differs. */
  kind: 'missing' | 'extra' | 'value' | 'metadata' | 'ttl' | 'settings' | 'indexes';
}

export interface StoreComparison {
  equal: boolean;
  /** How many values of the source were compared. */
  compared: number;
  /** The first 100 differences. */
  differences: Difference[];
  differenceCount: number;
}

/** @internal */
export interface Stores {
  source: Scope;
  target: Scope;
}

/** @internal */
export const COMPARE = { namespaces: listOf(nonEmptyText), signal };

/**
 * Compares values and metadata byte for byte, times to live, and the settings of namespaces. `history` and indexes count only if
 * both stores support them. Versions, revisions, timestamps of writes and collections are not compared.
 *
 * Times to live may differ by 10 seconds, and values that expire within that time may be missing on either side.
 */
export async function compareStores(
  source: Storage,
  target: Storage,
  options: CompareOptions = {},
): Promise<StoreComparison> {
  const { namespaces: names, signal: stop } = members(options, COMPARE);
  const stores = { source: scopeOf(source, 'source', stop), target: scopeOf(target, 'target', stop) };
  const originals = await readNamespaces(stores.source, names);
  const copies = await readNamespaces(stores.target, names);
  const comparison: StoreComparison = { equal: true, compared: 0, differences: [], differenceCount: 0 };
  for (const namespace of new Set(names ?? [...originals.keys(), ...copies.keys()])) {
    const original = originals.get(namespace);
    const copy = copies.get(namespace);
    if (!original && !copy) throw notFound('namespace', namespace);
    const kind = namespaceDifference(stores, original, copy);
    if (kind) note(comparison, { namespace, kind });
    if (!original || !copy) continue;
    await compareValues(stores, namespace, comparison);
    await findExtraValues(stores, namespace, comparison);
  }
  return comparison;
}

/** @internal */
export function valueDifference(original: Value, copy: Value): Difference['kind'] | undefined {
  if (!equals(StorageValueSchema, original.content, copy.content)) return 'value';
  if (original.metadataJson !== copy.metadataJson) return 'metadata';
  if (original.expiresAtMs === copy.expiresAtMs) return undefined;
  return Math.abs(original.expiresAtMs - copy.expiresAtMs) > EXPIRY_TOLERANCE_MS ? 'ttl' : undefined;
}

function namespaceDifference(
  { source, target }: Stores,
  original?: NamespaceInfo,
  copy?: NamespaceInfo,
): Difference['kind'] | undefined {
  if (!original) return 'extra';
  if (!copy) return 'missing';
  if (original.metadataJson !== copy.metadataJson) return 'metadata';
  const bothHave = (ability: 'history' | 'indexes'): boolean =>
    [source, target].every((store) => store.connection.backend.abilities[ability]);
  const differs = (setting: 'maxEntries' | 'maxBytes' | 'history'): boolean =>
    expected(original.settings)[setting] !== expected(copy.settings)[setting];
  if (differs('maxEntries') || differs('maxBytes') || (bothHave('history') && differs('history'))) return 'settings';
  return bothHave('indexes') && describeIndexes(original) !== describeIndexes(copy) ? 'indexes' : undefined;
}

function describeIndexes({ indexes }: NamespaceInfo): string {
  return indexes
    .map(({ name, fields }) => JSON.stringify([name, fields]))
    .toSorted()
    .join();
}

async function compareValues(
  { source, target }: Stores,
  namespace: string,
  comparison: StoreComparison,
): Promise<void> {
  for await (const originals of readValues(source, namespace)) {
    const keys = originals.map(({ key }) => key);
    const copies = await lookUp(target, namespace, keys);
    comparison.compared += originals.length;
    for (const original of originals) {
      const copy = copies.get(original.key);
      if (!copy && expiresSoon(original.expiresAtMs)) continue;
      const kind = copy ? valueDifference(original, copy) : 'missing';
      if (kind) note(comparison, { namespace, key: original.key, kind });
    }
  }
}

async function findExtraValues(
  { source, target }: Stores,
  namespace: string,
  comparison: StoreComparison,
): Promise<void> {
  for await (const keys of readKeys(target, namespace)) {
    const inSource = await readExpiries(source, namespace, keys);
    const extra = keys.filter((key) => !inSource.has(key));
    for (const [key, expiresAtMs] of await readExpiries(target, namespace, extra)) {
      if (!expiresSoon(expiresAtMs)) note(comparison, { namespace, key, kind: 'extra' });
    }
  }
}

/** Whether a value expires so soon that it may already have expired in the other store. */
function expiresSoon(expiresAtMs: number): boolean {
  return expiresAtMs - performance.now() <= EXPIRY_TOLERANCE_MS;
}

function note(comparison: StoreComparison, difference: Difference): void {
  comparison.equal = false;
  comparison.differenceCount += 1;
  if (comparison.differences.length < LISTED_DIFFERENCES) comparison.differences.push(difference);
}
