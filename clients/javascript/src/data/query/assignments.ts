// The argument of `set`.

import { invalid } from '../../errors.js';
import { is, KIND, ofKind } from '../kind.js';
import type { Change, Values } from '../run/table-rows.js';
import type { Column } from '../schema/column.js';
import { decode, isNumeric, type Value } from '../schema/data-type.js';
import type { Table, TableDefinition } from '../schema/table.js';
import { refuse } from '../unsupported.js';
import { checkColumns } from './expression.js';

type Amount = number | bigint | string;

export interface Increment<By = unknown> {
  readonly [KIND]: 'increment';
  readonly by: By;
}

export interface Excluded<Data = unknown> {
  readonly [KIND]: 'excluded';
  readonly column: Column<Data>;
}

type Assignable<Data> = Data | undefined | ([Data] extends [Amount] ? Increment<Data> : never);

export type Assignments<T extends Table> = { [K in keyof T['$inferSelect']]?: Assignable<T['$inferSelect'][K]> };

export type ConflictAssignments<T extends Table> = {
  [K in keyof T['$inferSelect']]?: Assignable<T['$inferSelect'][K]> | Excluded<T['$inferSelect'][K]>;
};

/** For use in `set`: atomically adds `by`, which may be negative, to a `notNull` column. */
export function increment<By extends Amount>(by: By): Increment<By> {
  return { [KIND]: 'increment', by };
}

/** For the `set` of `onConflictDoUpdate`: the value of a column in the row that could not be inserted. */
export function excluded<Data>(column: Column<Data>): Excluded<Data> {
  ofKind(column, 'column', 'excluded');
  return { [KIND]: 'excluded', column };
}

/** `proposed` is the row that could not be inserted. */
export function changeOf(table: TableDefinition, assignments: unknown, proposed?: Values): Change {
  const given = table.membersOf(assignments, 'set');
  if (given.size === 0) return { set: new Map() };
  for (const column of table.columns) {
    const { makeOnUpdate } = column.settings;
    if (makeOnUpdate && !given.has(column)) given.set(column, makeOnUpdate());
  }
  const change = { set: new Map<Column, Value | null>(), increment: new Map<Column, Value | null>() };
  for (const [column, value] of given) {
    if (is(value, 'increment')) change.increment.set(column, amountOf(value, column));
    else change.set.set(column, column.toStored(is(value, 'excluded') ? proposedValue(value, table, proposed) : value));
  }
  return change;
}

function amountOf({ by }: Increment, column: Column): Value | null {
  if (!isNumeric(column.type) || !column.notNull)
    throw invalid(column.label, 'must be a notNull number for increment()');
  return column.toStored(by);
}

function proposedValue({ column }: Excluded, table: TableDefinition, proposed: Values | undefined): unknown {
  if (!proposed) throw invalid('excluded', 'can only be used in onConflictDoUpdate');
  checkColumns([column], [table]);
  const value = column.insertedValue(proposed);
  if (value === undefined) refuse(`excluded() of the generated default of ${column.label}`, 'give it a value');
  return decode(column.type, value);
}
