// Finds the values of a namespace that match a filter, by reading them. Only keys and sort fields are held in memory.

import type { StorageEntry, StorageQueryRequest } from '../../../generated/meshstore/v1/storage_pb.js';
import { viewTooOld, type Snapshot } from '../records/snapshot.js';
import { chunks } from '../records/view.js';
import type { CallContext, Table } from '../table.js';
import type { List } from './paging.js';
import { compileFilter, compileSort, rowOf, type Row } from './query.js';
import { storedBytes, UNCOMMITTED } from './rules.js';

/** Caches the result keys of the last sorted query on each snapshot, so that later pages need not sort again. */
const lastSorted = new WeakMap<Snapshot, { query: string; keys: string[] }>();

/** Yields the matches in the order of their keys. */
export async function* matches(table: Table, test: (row: Row) => boolean, from?: string): AsyncGenerator<Row, void> {
  for await (const keys of table.keys({ from })) {
    for await (const entry of table.entries(await table.values(keys))) {
      const row = rowOf(entry);
      if (test(row)) yield row;
    }
  }
}

/** Validates a query, and returns its results as a list. */
export function search(context: CallContext, table: Table, { filter, sort }: StorageQueryRequest): List<StorageEntry> {
  const test = compileFilter(filter);
  const order = compileSort(sort);
  const subject = [table.info.name, filter, sort];

  async function sortedKeys(): Promise<string[]> {
    // A transaction also sees its own writes, which are not in the snapshot.
    const cache = context.revision === UNCOMMITTED ? undefined : lastSorted;
    const query = JSON.stringify([subject, String(context.nowMs)]);
    const cached = cache?.get(context.snapshot);
    if (cached?.query === query) return cached.keys;
    const found = await Array.fromAsync(matches(table, test), order.keyOf);
    const keys = found.toSorted(order.compare).map(({ key }) => key);
    cache?.set(context.snapshot, { query, keys });
    return keys;
  }

  async function* sorted(from: string | undefined): AsyncGenerator<StorageEntry, void> {
    const keys = await sortedKeys();
    const start = from === undefined ? 0 : keys.indexOf(from);
    if (start < 0) throw viewTooOld(context.snapshot.revision);
    for (const some of chunks(keys.slice(start))) yield* table.entries(await table.values(some));
  }

  async function* byKey(from: string | undefined): AsyncGenerator<StorageEntry, void> {
    for await (const { entry } of matches(table, test, from)) yield entry;
  }

  return {
    subject,
    items: sort.length > 0 ? sorted : byKey,
    keyOf: ({ key }) => key,
    bytesOf: ({ key, value, metadata }) => Number(storedBytes(key, value)) + (metadata?.attributesJson?.length ?? 0),
  };
}
