// Runs inserts: in one call if that is enough, and otherwise in a transaction.

import { AlreadyExists, refused } from '../../errors.js';
import { junction, membership, type Predicate } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { matchingIds, writtenRows, type Target, type Written } from './change.js';
import { MAX_ITEMS } from './chunks.js';
import { matcherOf } from './evaluate.js';
import type { Session } from './session.js';
import type { Change, TableRows, Values } from './table-rows.js';

/** The columns of a unique index, and its condition if it is partial. */
export interface UniqueKey {
  columns: readonly Column[];
  where: Predicate;
}

export interface OnConflict {
  /** The unique key whose conflicts are handled. Default: all. */
  key?: UniqueKey;
  /** The update to apply to the existing row if it matches `where`. Default: do nothing. */
  update?: { changeFor: (proposed: Values) => Change; where: Predicate };
}

export function insertRows(
  session: Session,
  target: Target,
  proposed: readonly Values[],
  onConflict: OnConflict | undefined,
): Promise<Written> {
  const { table, returning } = target;
  const write = async (writer: Session): Promise<Written> => {
    const rows = writer.rowsOf(table);
    const ids = await (onConflict ? upsertAll(rows, table, proposed, onConflict) : rows.insert(proposed));
    return writtenRows(rows, ids, target);
  };
  const isOneCall = !returning && !onConflict && proposed.length <= MAX_ITEMS;
  return isOneCall ? write(session) : session.atomically(write);
}

/** Returns the ids of the rows that are inserted or updated. */
async function upsertAll(
  rows: TableRows,
  table: TableDefinition,
  proposed: readonly Values[],
  { key, update }: OnConflict,
): Promise<string[]> {
  const ids: string[] = [];
  for (const values of proposed) {
    try {
      ids.push(...(await rows.insert([values])));
    } catch (error) {
      if (!(error instanceof AlreadyExists)) throw error;
      if (!key) continue;
      // A row outside of a partial index conflicts with no row in it.
      const row = new Map(table.columns.map((column) => [column.label, column.insertedValue(values) ?? null]));
      if (!matcherOf(key.where)(row)) throw error;
      const sameKey = key.columns.map((column) => membership(column, [row.get(column.label) ?? null]));
      const [id] = await matchingIds(rows, table, junction('and', [...sameKey, key.where]));
      if (id === undefined) throw error;
      if (!update) continue;
      if (ids.includes(id)) throw refused(`two of the values are the same row of ${table.name}; give each key once`);
      if (!(await rows.get([id])).some(matcherOf(update.where))) continue;
      await rows.update({ _id: id }, update.changeFor(values));
      ids.push(id);
    }
  }
  return ids;
}
