// Scans the first table of a query, sorted by as much of the query's order as the store can provide.
//
// The store sorts null first whereas PostgreSQL sorts it last, and the store sorts enum values by name. So the rows are
// split into partitions that the store sorts correctly: by whether a sort key is null, and by enum value. Each
// partition is one search. The partitions of the first sort key are concatenated; those of later keys are merged.

import { belongsTo, type Row } from '../query/expression.js';
import { compareRows, type Ordering } from '../query/ordering.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { matchAll, type Filter } from './filter.js';
import type { Search, TableRows } from './table-rows.js';

/** The maximum number of fields that the store sorts by. */
const MAX_SORT_FIELDS = 8;
/** Limits the partitions of a query, since each may cost a full table scan. */
const MAX_PARTITIONS = 64;

export type ColumnOrdering = Ordering & { expression: Column };

/** The longest prefix of `order` that `scan` can sort by. */
export function sortablePrefix(order: readonly Ordering[], table: TableDefinition): ColumnOrdering[] {
  const prefix: ColumnOrdering[] = [];
  let partitions = 1;
  for (const ordering of order.slice(0, MAX_SORT_FIELDS)) {
    const { expression } = ordering;
    if (!belongsTo(expression, table)) break;
    if (prefix.some((earlier) => earlier.expression.name === expression.name)) break;
    partitions *= partitionsOf({ ...ordering, expression }).length;
    if (partitions > MAX_PARTITIONS) break;
    prefix.push({ ...ordering, expression });
  }
  return prefix;
}

/** Whether `scan` makes only one search for this order. */
export function takesOneSearch(order: readonly ColumnOrdering[]): boolean {
  return order.every((ordering) => partitionsOf(ordering).length === 1);
}

/** Whether `scan` can have the store skip rows in this order. */
export function canSkip(order: readonly ColumnOrdering[]): boolean {
  return takesOneSearch(order.slice(1));
}

/** Yields the rows of a search in this order. The search's limit applies to each partition separately. */
export async function* scan(
  rows: TableRows,
  search: Search,
  order: readonly ColumnOrdering[],
): AsyncGenerator<Row, void> {
  const [first = [{}], ...later] = order.map(partitionsOf);
  const sort: Search['sort'] = order
    .filter(({ expression }) => !expression.type.hasOwnOrder)
    .map(({ expression, isDescending }) => ({ field: expression.name, order: isDescending ? 'desc' : 'asc' }));
  let { skip = 0 } = search;
  for (const partition of first) {
    if (skip > 0 && partition !== first.at(-1)) {
      const size = await rows.count(matchAll([search.filter, partition]));
      if (size <= skip) {
        skip -= size;
        continue;
      }
    }
    const filters = later.reduce<Filter[]>(
      (all, next) => all.flatMap((one) => next.map((other) => ({ ...one, ...other }))),
      [partition],
    );
    const streams = filters.map((filter) =>
      rows.find({ ...search, sort, skip, filter: matchAll([search.filter, filter]) }),
    );
    yield* merged(streams, order);
    skip = 0;
  }
}

/** The filters that partition the rows by one sort key, in sort order. */
function partitionsOf({ expression: { name, type, notNull }, isDescending }: ColumnOrdering): Filter[] {
  if (notNull && !type.hasOwnOrder) return [{}];
  const names = type.hasOwnOrder ? (type.rules['enum'] as string[]) : undefined;
  // A later version of the program may have added values to the enum. They sort first.
  const values: unknown[] = names ? [{ $nin: [...names, null] }, ...names] : [{ $ne: null }];
  const filters = (notNull ? values : [...values, null]).map((test) => ({ [name]: test }));
  return isDescending ? filters.toReversed() : filters;
}

/** Merges streams that are each sorted by `order`. It reads from one stream at a time. */
async function* merged(
  streams: readonly AsyncGenerator<Row, void>[],
  order: readonly Ordering[],
): AsyncGenerator<Row, void> {
  const heads = new Map<AsyncGenerator<Row, void>, Row>();
  const advance = async (stream: AsyncGenerator<Row, void>): Promise<void> => {
    const next = await stream.next();
    if (next.done) heads.delete(stream);
    else heads.set(stream, next.value);
  };
  for (const stream of streams) await advance(stream);
  while (heads.size > 0) {
    const [stream, row] = [...heads].reduce((least, head) =>
      compareRows(order, head[1], least[1]) < 0 ? head : least,
    );
    yield row;
    await advance(stream);
  }
}
