// Handlers for read requests.

import { invalid, notFound, refused } from '../../../errors.js';
import type { StorageEntry } from '../../../generated/meshstore/v1/storage_pb.js';
import { compareTexts } from '../records/layout.js';
import type { StoredValue, Table } from '../table.js';
import type { Handlers } from './handlers.js';
import { pageOf } from './paging.js';
import { compileFilter } from './query.js';
import { checkCount, checkKey, compilePattern, storedBytes, sum } from './rules.js';
import { matches, search } from './search.js';

const MAX_KEYS = 1_000;
const MAX_RESPONSE_BYTES = 3 << 20;

export const reads: Handlers = {
  async get(tables, { namespace, key, includeMetadata, asOfRevision }) {
    if (asOfRevision !== undefined) throw refused('this backend does not support history, as its properties say');
    const table = await tables.table(namespace);
    return { entry: projectEntry(await table.entry(await requireValue(table, key)), includeMetadata) };
  },

  async has(tables, { namespace, key }) {
    return { exists: (await findValues(await tables.table(namespace), [key])).length > 0 };
  },

  async getMany(tables, { namespace, keys, includeMetadata }, { isBounded }) {
    const table = await tables.table(namespace);
    const values = await findValues(table, keys);
    if (
      isBounded &&
      sum(values.map(({ entry, bytes }) => bytes - storedBytes(entry.key, undefined))) > MAX_RESPONSE_BYTES
    ) {
      throw invalid('keys', `must name values with at most ${MAX_RESPONSE_BYTES} bytes together`);
    }
    const entries = await Array.fromAsync(table.entries(values), (entry) => projectEntry(entry, includeMetadata));
    const found = new Set(entries.map(({ key }) => key));
    return { entries, missing: keys.filter((key) => !found.has(key)) };
  },

  async getTimeToLive(tables, { namespace, keys }) {
    const values = await findValues(await tables.table(namespace), keys);
    return {
      values: values.map(({ entry, expiresAtMs }) => ({
        key: entry.key,
        remainingMs: expiresAtMs > 0n ? expiresAtMs - tables.context.nowMs : 0n,
      })),
    };
  },

  async list(tables, request, { isBounded }) {
    const { prefix, test } = compilePattern(request.pattern);
    const table = await tables.table(request.namespace);
    async function* items(from: string | undefined): AsyncGenerator<string, void> {
      for await (const keys of table.keys({ prefix, from })) yield* keys.filter(test);
    }
    const list = { subject: [request.namespace, request.pattern], items, keyOf: String };
    const { items: keys, ...page } = await pageOf<string>(tables.context, list, { ...request, isBounded });
    return { keys, ...page };
  },

  async query(tables, request, { isBounded }) {
    const list = search(tables.context, await tables.table(request.namespace), request);
    const { items, ...page } = await pageOf(tables.context, list, { ...request, isBounded });
    return { entries: items.map((entry) => projectEntry(entry, request.includeMetadata)), ...page };
  },

  async count(tables, { namespace, filter }) {
    const table = await tables.table(namespace);
    if (!filter) return { count: (await table.show()).entries };
    let count = 0n;
    for await (const _ of matches(table, compileFilter(filter))) count += 1n;
    return { count };
  },

  async getMetadata(tables, { namespace, key }) {
    return { metadata: (await requireValue(await tables.table(namespace), key)).entry.metadata };
  },

  async showNamespace(tables, { name }) {
    return { namespace: await (await tables.existing(name)).show() };
  },

  async listNamespaces(tables, request, { isBounded }) {
    const names = await tables.names();
    const items = (from = ''): string[] => names.filter((name) => compareTexts(name, from) >= 0);
    const wanted = { limit: request.page?.limit || undefined, cursor: request.page?.cursor, isBounded };
    const { items: listed, ...page } = await pageOf<string>(
      tables.context,
      { subject: [], items, keyOf: String },
      wanted,
    );
    return { namespaces: await Promise.all((await tables.tables(listed)).map((table) => table.show())), ...page };
  },

  async getStatus(tables) {
    const all = await Promise.all((await tables.tables()).map((table) => table.show()));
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

export async function requireValue(table: Table, key: string): Promise<StoredValue> {
  const [value] = await findValues(table, [key]);
  if (!value) throw notFound('value', `${key} in namespace ${table.info.name}`);
  return value;
}

function findValues(table: Table, keys: string[]): Promise<StoredValue[]> {
  checkCount('keys', keys, MAX_KEYS);
  keys.forEach(checkKey);
  return table.values(keys);
}

function projectEntry(entry: StorageEntry, includeMetadata: boolean): StorageEntry {
  if (includeMetadata || !entry.metadata) return entry;
  return { ...entry, metadata: { ...entry.metadata, attributesJson: undefined, attributesRevision: 0n } };
}
