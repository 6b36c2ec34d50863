// Runs a select. As much as possible is pushed down to the store; the rest is evaluated here, on a stream of rows that
// ends as soon as the result is known. A query that needs several searches runs them all at one revision.

import { belongsTo, columnsOf, type Expression, type Row } from '../query/expression.js';
import { compareRows, type Ordering } from '../query/ordering.js';
import { expressionsOf, junction, type Predicate } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { batches } from './chunks.js';
import { matcherOf } from './evaluate.js';
import { pushDown, type Filter } from './filter.js';
import { groupedByStore, groupsOf, singleRows, storeCanCompute, type Grouping } from './group.js';
import { joined, type Join } from './join.js';
import { canSkip, scan, sortablePrefix, takesOneSearch, type ColumnOrdering } from './scan.js';
import type { Session } from './session.js';
import type { Search } from './table-rows.js';

/** The greatest limit that `find` takes. */
const MAX_LIMIT = 2 ** 32 - 1;

export interface Query {
  table: TableDefinition;
  joins: readonly Join[];
  where: Predicate;
  /** The expressions that the query selects, sorts by, or tests in `having`. */
  outputs: readonly Expression[];
  grouping?: Grouping & { having: Predicate };
  order: readonly Ordering[];
  offset: number;
  /** May be `Infinity`. */
  limit: number;
}

/** A query with its `where` split into a filter on the first table and a residual that is evaluated here. */
interface Plan extends Query {
  filter: Filter;
  residual: Predicate[];
}

export async function read(session: Session, query: Query): Promise<Row[]> {
  if (query.limit === 0) return [];
  const plan = { ...query, ...pushDown(query.where, query.table) };
  const { grouping, order, offset, limit } = plan;
  if (!grouping) return readRows(session, plan);
  const groups = (await readGroups(session, plan, grouping)).filter(matcherOf(grouping.having));
  return sorted(groups, order).slice(offset, offset + limit);
}

async function readRows(session: Session, plan: Plan): Promise<Row[]> {
  const { table, joins, residual, order, offset, limit } = plan;
  const end = offset + limit;
  // Without an index the store sorts again for each page, so it is faster to sort a whole result here.
  const prefix = limit === Infinity ? [] : sortablePrefix(order, table);
  const isSorted = prefix.length === order.length;
  const keepsEveryRow = residual.length === 0 && joins.every(({ kind }) => kind === 'left');
  const isOneSearch = takesOneSearch(prefix) && joins.length === 0;
  const skip = joins.length === 0 && canSkip(prefix) && isSorted && keepsEveryRow ? offset : 0;
  const wanted = end - skip;
  const range = { skip, limit: isSorted && keepsEveryRow && wanted <= MAX_LIMIT ? wanted : undefined };

  const collect = async (reader: Session): Promise<Row[]> => {
    const rows: Row[] = [];
    for await (const row of matchingRows(reader, plan, { ...searchOf(plan), ...range }, prefix)) {
      // Rows that tie with the last wanted row in the store's order may still sort before it.
      const last = rows[wanted - 1];
      if (last && compareRows(prefix, last, row) !== 0) break;
      rows.push(row);
      if (isSorted && rows.length === wanted) break;
    }
    return rows;
  };
  const rows = await (isOneSearch ? collect(session) : session.atOneRevision(collect));
  return (isSorted ? rows : sorted(rows, order)).slice(offset - skip, wanted);
}

function readGroups(session: Session, plan: Plan, grouping: Grouping): Promise<Row[]> {
  const { table, joins, filter, residual, outputs } = plan;
  const groupHere = (reader: Session): Promise<Row[]> =>
    groupsOf(singleRows(matchingRows(reader, plan, searchOf(plan), []), grouping), grouping);
  if (joins.length > 0) return session.atOneRevision(groupHere);
  const computed = [...grouping.keys, ...grouping.aggregates.filter(storeCanCompute)].map(({ label }) => label);
  if (residual.length > 0 || !outputs.every(({ label }) => computed.includes(label))) return groupHere(session);
  return groupsOf(groupedByStore(session.rowsOf(table), filter, grouping), grouping);
}

async function* matchingRows(
  session: Session,
  plan: Plan,
  search: Search,
  order: readonly ColumnOrdering[],
): AsyncGenerator<Row, void> {
  let rows = scan(session.rowsOf(plan.table), search, order);
  for (const join of plan.joins) {
    // Move conditions on an inner-joined table alone into its join, so that the store evaluates them.
    const own = plan.residual.filter((part) => expressionsOf(part).every((side) => belongsTo(side, join.table)));
    const on = join.kind === 'inner' ? junction('and', [join.on, ...own]) : join.on;
    const firstSize = plan.grouping ? Infinity : plan.offset + plan.limit;
    rows = joined(session, batches(rows, firstSize), { ...join, on }, neededColumns(plan, join.table));
  }
  const matches = matcherOf(junction('and', plan.residual));
  for await (const row of rows) if (matches(row)) yield row;
}

function searchOf(plan: Plan): Search {
  return { filter: plan.filter, columns: neededColumns(plan, plan.table) };
}

function neededColumns({ outputs, residual, joins, grouping }: Plan, table: TableDefinition): Column[] {
  const tested = [...residual, ...joins.map(({ on }) => on)].flatMap(expressionsOf);
  return columnsOf([...outputs, ...tested, ...(grouping?.keys ?? [])]).filter((column) => belongsTo(column, table));
}

function sorted(rows: readonly Row[], order: readonly Ordering[]): Row[] {
  return rows.toSorted((one, other) => compareRows(order, one, other));
}
