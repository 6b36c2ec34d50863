// The calls that read.

import { notFound, refused } from '../../errors.js';
import type { StorageEntry } from '../../generated/meshstore/v1/storage_pb.js';
import type { Handlers } from './handlers.js';
import { compileSort, rowOf, compileFilter } from './query.js';
import { checkCount, checkKey, matcher } from './rules.js';
import type { Tables } from './tables.js';

const MAX_KEYS = 1_000;

export const reads: Handlers = {
  async get(tables, { namespace, key, includeMetadata, asOfRevision }) {
    if (asOfRevision !== undefined)
      throw refused('the backend indexeddb does not support history, as its properties say');
    return { entry: projectEntry(await requireEntry(tables, namespace, key), includeMetadata) };
  },

  async has(tables, { namespace, key }) {
    checkKey(key);
    await tables.namespace(namespace);
    return { exists: (await tables.value(namespace, key)) !== undefined };
  },

  async getMany(tables, { namespace, keys, includeMetadata, read }) {
    if (read) throw refused('the backend indexeddb keeps no older revisions');
    checkCount('keys', keys, { min: 0, max: MAX_KEYS });
    keys.forEach(checkKey);
    await tables.namespace(namespace);
    const found = await Promise.all(keys.map((key) => tables.value(namespace, key)));
    const entries = found.flatMap((entry) => (entry ? [projectEntry(entry, includeMetadata)] : []));
    return { entries, missing: keys.filter((_, index) => !found[index]) };
  },

  async list(tables, request) {
    if (request.read) throw refused('the backend indexeddb keeps no older revisions');
    const matches = matcher(request.pattern);
    await tables.namespace(request.namespace);
    const { items: keys, ...page } = tables.page((await tables.keys(request.namespace)).filter(matches), request);
    return { keys, ...page };
  },

  async query(tables, request) {
    const test = compileFilter(request.filter);
    const order = compileSort(request.sort);
    await tables.namespace(request.namespace);
    const rows = (await tables.values(request.namespace)).map(rowOf).filter(test).toSorted(order);
    const { items, ...page } = tables.page(rows, request);
    return { entries: items.map(({ entry }) => projectEntry(entry, request.includeMetadata)), ...page };
  },

  async count(tables, { namespace, filter }) {
    const test = compileFilter(filter);
    const { entries } = await tables.namespace(namespace);
    return { count: filter ? BigInt((await tables.values(namespace)).map(rowOf).filter(test).length) : entries };
  },

  async getMetadata(tables, { namespace, key }) {
    return { metadata: (await requireEntry(tables, namespace, key)).metadata };
  },

  async showNamespace(tables, { name }) {
    return { namespace: await tables.namespace(name) };
  },

  async listNamespaces(tables, request) {
    const { limit, cursor } = request.page ?? {};
    const { items: namespaces, ...page } = tables.page(await tables.namespaces(), {
      limit: limit || undefined,
      cursor,
    });
    return { namespaces, ...page };
  },

  async getStatus(tables) {
    const all = await tables.namespaces();
    const limits = all.map(({ settings }) => settings?.maxEntries ?? 0n);
    return {
      healthy: true,
      namespaces: BigInt(all.length),
      entries: sum(all.map(({ entries }) => entries)),
      bytes: sum(all.map(({ bytes }) => bytes)),
      capacity: limits.includes(0n) ? 0n : sum(limits),
    };
  },
};

export async function requireEntry(tables: Tables, namespace: string, key: string): Promise<StorageEntry> {
  checkKey(key);
  await tables.namespace(namespace);
  const entry = await tables.value(namespace, key);
  if (!entry) throw notFound('value', `${key} in namespace ${namespace}`);
  return entry;
}

function projectEntry(entry: StorageEntry, includeMetadata: boolean): StorageEntry {
  if (includeMetadata || !entry.metadata) return entry;
  return { ...entry, metadata: { ...entry.metadata, attributesJson: undefined, attributesRevision: 0n } };
}

function sum(numbers: bigint[]): bigint {
  return numbers.reduce((total, number) => total + number, 0n);
}
