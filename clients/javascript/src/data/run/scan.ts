// Reads the first table of a query, in as much of the query's order as the store can give.
//
// The store sorts null first, PostgreSQL last. So if the first key is nullable, the rows with and without a value are read
// separately. A later nullable key, an enum, or a column of another table ends the part of the order that the store sorts by.

import { belongsTo, type Row } from '../query/expression.js';
import type { Ordering } from '../query/ordering.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { matchAll } from './filter.js';
import type { Search, TableRows } from './table-rows.js';

/** The maximum number of fields that the store sorts by. */
const MAX_SORT_FIELDS = 8;

export type ColumnOrdering = Ordering & { expression: Column };

export function sortablePrefix(order: readonly Ordering[], table: TableDefinition): ColumnOrdering[] {
  const prefix: ColumnOrdering[] = [];
  for (const ordering of order.slice(0, MAX_SORT_FIELDS)) {
    const { expression } = ordering;
    if (!belongsTo(expression, table) || expression.type.hasOwnOrder) break;
    if (prefix.length > 0 && !expression.notNull) break;
    if (prefix.some((earlier) => earlier.expression.name === expression.name)) break;
    prefix.push({ ...ordering, expression });
  }
  return prefix;
}

/** The searches whose concatenated results are in this order. */
export function searchesInOrder(search: Search, order: readonly ColumnOrdering[]): Search[] {
  const [first] = order;
  if (!first) return [search];
  const sort: Search['sort'] = order.map(({ expression, isDescending }) => ({
    field: expression.name,
    order: isDescending ? 'desc' : 'asc',
  }));
  if (first.expression.notNull) return [{ ...search, sort }];
  const tests = first.isDescending ? [null, { $ne: null }] : [{ $ne: null }, null];
  return tests.map((test) => ({
    ...search,
    sort,
    filter: matchAll([search.filter, { [first.expression.name]: test }]),
  }));
}

export async function* scan(rows: TableRows, searches: readonly Search[]): AsyncGenerator<Row, void> {
  for (const search of searches) yield* rows.find(search);
}
