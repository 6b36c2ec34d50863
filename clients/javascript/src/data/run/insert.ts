// Runs inserts: in one call if that is enough, and otherwise in a transaction.

import { AlreadyExists, refused } from '../../errors.js';
import { junction, membership, type Predicate } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import type { TableDefinition } from '../schema/table.js';
import { matchingIds, writtenRows, type Target, type Written } from './change.js';
import { MAX_ITEMS } from './chunks.js';
import { matcherOf } from './evaluate.js';
import type { Session } from './session.js';
import { idFilters, type Change, type TableRows, type Values } from './table-rows.js';

export interface OnConflict {
  /** The unique key whose conflicts are handled. Default: all. */
  key?: readonly Column[];
  /** What is done to the existing row, if it meets `where`. Default: nothing. */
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
    const ids = await (onConflict ? upsertAll(rows, table, proposed, onConflict) : insertAll(rows, proposed));
    return writtenRows(rows, ids, target);
  };
  const isOneCall =
    !returning && !onConflict && proposed.length <= MAX_ITEMS && overriddenDefaults(proposed).length === 0;
  return isOneCall ? write(session) : session.atomically(write);
}

async function insertAll(rows: TableRows, proposed: readonly Values[]): Promise<string[]> {
  const ids = await rows.insert(proposed);
  for (const column of overriddenDefaults(proposed)) {
    const concerned = ids.filter((_, at) => proposed[at]?.get(column) === null);
    for (const some of idFilters(concerned)) await rows.update(some, { set: new Map([[column, null]]) });
  }
  return ids;
}

/** The columns with a default in which a row has an explicit null. SQL keeps it, but the store inserts the default. */
function overriddenDefaults(proposed: readonly Values[]): Column[] {
  const nulls = proposed.flatMap((values) => [...values.keys()].filter((column) => values.get(column) === null));
  return [...new Set(nulls)].filter(({ settings }) => settings.storeDefault !== undefined);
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
      ids.push(...(await insertAll(rows, [values])));
    } catch (error) {
      if (!(error instanceof AlreadyExists)) throw error;
      if (!key) continue;
      const sameKey = key.map((column) => membership(column, [column.insertedValue(values) ?? null]));
      const [id] = await matchingIds(rows, table, junction('and', sameKey));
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
