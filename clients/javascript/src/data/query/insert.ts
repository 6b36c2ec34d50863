// The builder of `db.insert()`.

import { invalid } from '../../errors.js';
import { members, required, unchecked, type Check } from '../../input.js';
import { ofKind } from '../kind.js';
import type { Target, Written } from '../run/change.js';
import { insertRows, type OnConflict } from '../run/insert.js';
import type { Session } from '../run/session.js';
import type { Values } from '../run/table-rows.js';
import type { Column } from '../schema/column.js';
import type { Value } from '../schema/data-type.js';
import type { NameOf, Table, TableDefinition } from '../schema/table.js';
import type { Unsupported, USE_TWO_QUERIES } from '../unsupported.js';
import { changeOf, type ConflictAssignments } from './assignments.js';
import { writePredicate } from './change.js';
import { allOf, type Condition } from './conditions.js';
import type { Selection } from './selection.js';
import { Write, type Returned, type WriteResult } from './write.js';

type ColumnOf<T extends Table> = Column<unknown, boolean, NameOf<T>>;
/** The columns of the primary key, or of a unique constraint. */
type UniqueKey<T extends Table> = ColumnOf<T> | readonly ColumnOf<T>[];

export interface InsertValues<T extends Table> {
  /** Inserts all rows or none. A column that is absent or `undefined` gets its default. */
  values(rows: T['$inferInsert'] | readonly T['$inferInsert'][]): Insert<T>;
  readonly select: Unsupported<typeof USE_TWO_QUERIES>;
}

export class Insert<T extends Table, Result = WriteResult> extends Write<Result> {
  readonly #rows: readonly unknown[];
  #onConflict: OnConflict | undefined;

  /** @internal */
  constructor(session: Session, table: T, rows: unknown) {
    super(session, table);
    this.#rows = Array.isArray(rows) ? [...rows] : [rows];
  }

  /** Skips rows that conflict on `target`, or by default on any unique key. */
  onConflictDoNothing(options: { target?: UniqueKey<T> } = {}): this {
    this.#onConflict = { key: members(options, { target: uniqueKeyOf(this.table) }).target };
    return this;
  }

  /** Updates the existing row that conflicts on `target`, if it satisfies `setWhere`. */
  onConflictDoUpdate(options: {
    target: UniqueKey<T>;
    set: ConflictAssignments<T>;
    setWhere?: Condition<NameOf<T>>;
  }): this {
    const { table } = this;
    const { target, set } = members(options, { target: uniqueKeyOf(table), set: unchecked, setWhere: unchecked });
    const where = writePredicate('setWhere' in options ? allOf(options.setWhere) : allOf(), table);
    this.#onConflict = {
      key: required(target, 'target'),
      update: { changeFor: (proposed) => changeOf(table, set, proposed), where },
    };
    return this;
  }

  /** Returns the rows as they are stored, in the order of `values`. */
  returning<S extends Selection<NameOf<T>> | undefined = undefined>(selection?: S): Insert<T, Returned<T, NoInfer<S>>> {
    return this.withReturning(selection);
  }

  /** @internal */
  protected compileWrite(target: Target): (session: Session) => Promise<Written> {
    const proposed = this.#rows.map((row) => valuesOf(this.table, row));
    const onConflict = this.#onConflict;
    // Report an invalid `set` now instead of at the first conflict.
    if (proposed[0]) onConflict?.update?.changeFor(proposed[0]);
    return (session) => insertRows(session, target, proposed, onConflict);
  }
}

function valuesOf(table: TableDefinition, row: unknown): Values {
  const given = table.membersOf(row, 'values');
  const values = new Map<Column, Value | null>();
  for (const column of table.columns) {
    const { storeDefault, makeDefault, makeOnUpdate } = column.settings;
    if (given.has(column)) values.set(column, column.toStored(given.get(column)));
    else if (makeDefault) values.set(column, column.toStored(makeDefault()));
    else if (storeDefault !== undefined) continue;
    else if (makeOnUpdate) values.set(column, column.toStored(makeOnUpdate()));
    else if (column.notNull) throw invalid(column.label, 'must be given');
  }
  return values;
}

function uniqueKeyOf(table: TableDefinition): Check<Column[]> {
  return (given, argument) => {
    const columns = [given].flat().map((column) => ofKind(column, 'column', argument));
    const key = table.uniqueKeys.find(
      (one) => one.length === columns.length && one.every((part) => columns.includes(part)),
    );
    if (!key) throw invalid(argument, `must be the primary key of ${table.name}, or one of its unique constraints`);
    return key;
  };
}
