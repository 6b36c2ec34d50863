// Reads a store for copies, comparisons and local watches. Values stay as they are stored: nothing is parsed.

import { expected, invalid, InvalidArgument, refused, unlessMissing } from './errors.js';
import {
  Storage as Service,
  type NamespaceInfo,
  type StorageEntry,
  type StorageValue,
} from './generated/meshstore/v1/storage_pb.js';
import { kindOf } from './input.js';
import { allPages, pages, type PageRequest } from './pages.js';
import { page } from './results.js';
import type { Scope } from './scope.js';
import type { Storage } from './storage.js';
import type { Page } from './types.js';

const { method } = Service;
const PAGING = { pageLimit: 500 };

export interface Value {
  key: string;
  content: StorageValue;
  metadataJson: string;
  /** Relative to `performance.now()`; `Infinity` without a time to live. */
  expiresAtMs: number;
}

export function scopeOf(storage: Storage, argument: string, signal: AbortSignal | undefined): Scope {
  // Not `instanceof`, since the store may come from the other build of this package.
  const scope = (storage as Partial<Storage> | null | undefined)?._scope;
  if (!scope) throw invalid(argument, `must be a store that open has returned, not ${kindOf(storage)}`);
  return scope.until({ signal });
}

/** Reads all namespaces, or only the existing ones among `names`. */
export async function readNamespaces(store: Scope, names: string[] | undefined): Promise<Map<string, NamespaceInfo>> {
  const read = async ({ limit, cursor }: PageRequest): Promise<Page<NamespaceInfo>> => {
    const response = await store.call(method.listNamespaces, { page: { limit, cursor } });
    return page(response.namespaces, response);
  };
  const found = names ? [] : await allPages(read, PAGING);
  for (const name of names ?? []) {
    const response = await unlessMissing(store.call(method.showNamespace, { name }));
    if (response) found.push(expected(response.namespace));
  }
  return new Map(found.map((namespace) => [namespace.name, namespace]));
}

/** Yields the values of a namespace, in batches. */
export async function* readValues(store: Scope, namespace: string): AsyncGenerator<Value[], void> {
  for await (const entries of readEntries(store, { namespace, includeMetadata: true })) {
    yield await valuesOf(store, namespace, entries);
  }
}

export function readEntries(
  store: Scope,
  request: { namespace: string; includeMetadata?: boolean },
): AsyncGenerator<StorageEntry[], void> {
  return pages(async (part) => {
    const response = await store.call(method.query, { ...request, ...part });
    return page(response.entries, response);
  }, PAGING);
}

export function readKeys(store: Scope, namespace: string, pattern?: string): AsyncGenerator<string[], void> {
  return pages(async (part) => {
    const response = await store.call(method.list, { namespace, pattern, ...part });
    return page(response.keys, response);
  }, PAGING);
}

/** Reads the values of these keys. Missing keys are omitted. */
export async function lookUp(store: Scope, namespace: string, keys: string[]): Promise<Map<string, Value>> {
  const values = await valuesOf(store, namespace, await getMany(store, namespace, keys));
  return new Map(values.map((value) => [value.key, value]));
}

/** Reads `Value.expiresAtMs` for these keys. Missing keys are omitted. */
export async function readExpiries(store: Scope, namespace: string, keys: string[]): Promise<Map<string, number>> {
  const { values } = await store.call(method.getTimeToLive, { namespace, keys });
  const nowMs = performance.now();
  return new Map(values.map(({ key, remainingMs }) => [key, nowMs + (Number(remainingMs) || Infinity)]));
}

async function getMany(store: Scope, namespace: string, keys: string[]): Promise<StorageEntry[]> {
  try {
    return (await store.call(method.getMany, { namespace, keys, includeMetadata: true })).entries;
  } catch (error) {
    const isTooLarge = error instanceof InvalidArgument && error.details['field'] === 'keys';
    if (!isTooLarge || keys.length < 2) throw error;
    const half = Math.ceil(keys.length / 2);
    return [
      ...(await getMany(store, namespace, keys.slice(0, half))),
      ...(await getMany(store, namespace, keys.slice(half))),
    ];
  }
}

/** Leaves out the entries that have expired since they were read. */
async function valuesOf(store: Scope, namespace: string, entries: StorageEntry[]): Promise<Value[]> {
  const keys = entries.map(({ key }) => key);
  const expiries = await readExpiries(store, namespace, keys);
  return entries.flatMap(({ key, value, metadata }) => {
    const expiresAtMs = expiries.get(key);
    if (expiresAtMs === undefined) return [];
    const { attributesJson: metadataJson = '{}', lease } = expected(metadata);
    if (lease !== undefined && expiresAtMs === Infinity) {
      throw refused(`the node does not report when the lease of ${key} ends; upgrade the nodes`);
    }
    return [{ key, content: expected(value), metadataJson, expiresAtMs }];
  });
}
