// Runs updates and deletes: in one call if the store's response has enough information, and otherwise in a transaction.

import { refused } from '../../errors.js';
import { columnsOf, type Row } from '../query/expression.js';
import { conjunctsOf, expressionsOf, junction, type Predicate } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { matcherOf } from './evaluate.js';
import { pushDown } from './filter.js';
import type { Session } from './session.js';
import { idFilters, type Change, type TableRows } from './table-rows.js';

/** The maximum number of documents that the store changes at one revision. */
const MAX_CHANGED_ROWS = 4_000;
/** The row limit is lower in a transaction, since its commit checks each row several times. */
const ROWS_PER_TRANSACTION = 1_000;

export interface Target {
  table: TableDefinition;
  /** The columns to return for each written row, if any. */
  returning: readonly Column[] | undefined;
}

export interface Written {
  rowCount: number;
  /** Set only with `returning`. */
  rows?: Row[];
}

export async function updateRows(session: Session, target: Target, where: Predicate, change: Change): Promise<Written> {
  const { table, returning } = target;
  const { filter, residual } = pushDown(where, table);
  if (residual.length === 0 && !returning) return { rowCount: await session.rowsOf(table).update(filter, change) };
  if (residual.length === 0 && namesOneRow(where, table)) {
    const rows = await session.rowsOf(table).updateFirst(filter, change);
    return { rowCount: rows.length, rows };
  }
  return withMatches(session, table, where, async (rows, ids) => {
    for (const some of idFilters(ids)) await rows.update(some, change);
    return writtenRows(rows, ids, target);
  });
}

export async function deleteRows(session: Session, target: Target, where: Predicate): Promise<Written> {
  const { table, returning } = target;
  const { filter, residual } = pushDown(where, table);
  if (residual.length === 0 && !returning) {
    // The store's count includes cascaded deletes. For several rows, an exact count needs a transaction, which is used
    // only if the rows fit into one.
    const rows = session.rowsOf(table);
    const isOneRow = namesOneRow(where, table);
    const most = isOneRow ? 1 : await rows.count(filter);
    if (isOneRow || most > ROWS_PER_TRANSACTION) return { rowCount: Math.min(most, await rows.delete(filter)) };
  }
  return withMatches(session, table, where, async (rows, ids) => {
    const written = await writtenRows(rows, ids, target);
    for (const some of idFilters(ids)) await rows.delete(some);
    return written;
  });
}

export async function writtenRows(rows: TableRows, ids: readonly string[], { returning }: Target): Promise<Written> {
  return { rowCount: ids.length, rows: returning && (await rows.get(ids, returning)) };
}

/**
 * Calls `write` in a transaction with the ids of the matching rows. As at PostgreSQL's default isolation level, the
 * rows are found before the transaction and rechecked inside it. Searching inside it would conflict with every write to
 * a busy table.
 */
async function withMatches(
  session: Session,
  table: TableDefinition,
  where: Predicate,
  write: (rows: TableRows, ids: string[]) => Promise<Written>,
): Promise<Written> {
  const candidates = await matchingIds(session.rowsOf(table), table, where);
  if (candidates.length === 0) return { rowCount: 0, rows: [] };
  return session.atomically(async (transaction) => {
    const rows = transaction.rowsOf(table);
    if (transaction === session) return write(rows, candidates);
    const current = await rows.get(candidates, columnsOf(expressionsOf(where)));
    const ids = current.filter(matcherOf(where)).map((row) => rows.idOf(row));
    return write(rows, ids);
  });
}

export async function matchingIds(rows: TableRows, table: TableDefinition, where: Predicate): Promise<string[]> {
  const { filter, residual } = pushDown(where, table);
  const matches = matcherOf(junction('and', residual));
  const ids: string[] = [];
  for await (const row of rows.find({ filter, columns: columnsOf(residual.flatMap(expressionsOf)) })) {
    if (matches(row)) ids.push(rows.idOf(row));
    if (ids.length > MAX_CHANGED_ROWS) {
      throw refused(`more than ${MAX_CHANGED_ROWS} rows of ${table.name} match; change them in several statements`);
    }
  }
  return ids;
}

/** Whether the predicate gives a value for each column of a unique key. */
function namesOneRow(where: Predicate, table: TableDefinition): boolean {
  const equalities = conjunctsOf(where).filter(
    (part) => part.test === 'in' && !part.isNegated && part.values.length === 1,
  );
  const fixed = equalities.flatMap(expressionsOf);
  return table.uniqueKeys.some((key) => key.every((column) => fixed.includes(column)));
}
