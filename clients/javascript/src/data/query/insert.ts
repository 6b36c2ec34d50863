// The builder of `db.insert()`.

import { invalid } from '../../errors.js';
import { members, required, unchecked, type Check } from '../../input.js';
import { ofKind } from '../kind.js';
import type { Target, Written } from '../run/change.js';
import { contentFilter } from '../run/filter.js';
import { insertRows, type OnConflict, type UniqueKey } from '../run/insert.js';
import type { Session } from '../run/session.js';
import type { Values } from '../run/table-rows.js';
import type { Column } from '../schema/column.js';
import type { Value } from '../schema/data-type.js';
import type { NameOf, Table, TableDefinition } from '../schema/table.js';
import type { Unsupported, USE_TWO_QUERIES } from '../unsupported.js';
import { changeOf, type ConflictAssignments } from './assignments.js';
import { writePredicate } from './change.js';
import { allOf, type Condition } from './conditions.js';
import { conjunctsOf } from './predicate.js';
import type { Selection } from './selection.js';
import { Write, type Returned, type WriteResult } from './write.js';

type ColumnOf<T extends Table> = Column<unknown, boolean, NameOf<T>>;
/** The columns of the primary key, or of a unique constraint. */
type KeyColumns<T extends Table> = ColumnOf<T> | readonly ColumnOf<T>[];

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

  /** Skips rows that conflict on `target`, or by default on any unique key. `where` is the condition of a partial index. */
  onConflictDoNothing(options: { target?: KeyColumns<T>; where?: Condition<NameOf<T>> } = {}): this {
    const { target, where } = members(options, { target: columnsOfKey, where: condition });
    if (where && !target) throw invalid('where', 'must be given together with target');
    this.#onConflict = { key: target && uniqueKeyOf(this.table, target, where) };
    return this;
  }

  /**
   * Updates the existing row that conflicts on `target`, if it satisfies `setWhere`. `targetWhere` is the condition of a partial
   * index.
   */
  onConflictDoUpdate(options: {
    target: KeyColumns<T>;
    targetWhere?: Condition<NameOf<T>>;
    set: ConflictAssignments<T>;
    setWhere?: Condition<NameOf<T>>;
  }): this {
    const { table } = this;
    const checks = { target: columnsOfKey, targetWhere: condition, set: unchecked, setWhere: unchecked };
    const { target, targetWhere, set } = members(options, checks);
    const where = writePredicate('setWhere' in options ? allOf(options.setWhere) : allOf(), table);
    this.#onConflict = {
      key: uniqueKeyOf(table, required(target, 'target'), targetWhere),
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

const condition: Check<Condition> = (given, argument) => ofKind(given, 'condition', argument);
const columnsOfKey: Check<Column[]> = (given, argument) =>
  [given].flat().map((column) => ofKind(column, 'column', argument));

/** The unique index on these columns. As in PostgreSQL, a partial one counts only if `targetWhere` includes its condition. */
function uniqueKeyOf(table: TableDefinition, columns: Column[], targetWhere: Condition | undefined): UniqueKey {
  const partsOf = (one: Condition | undefined): string[] =>
    conjunctsOf(writePredicate(one ?? allOf(), table)).map((part) => JSON.stringify(contentFilter(part)));
  const onColumns = table.indexes.filter(
    ({ role, keys }) =>
      role !== 'index' && keys.length === columns.length && keys.every(({ column }) => columns.includes(column)),
  );
  if (onColumns.length === 0) {
    throw invalid('target', `must be the primary key of ${table.name}, or one of its unique constraints`);
  }
  const given = partsOf(targetWhere);
  const index =
    onColumns.find((one) => !one.condition) ??
    onColumns.find((one) => partsOf(one.condition).every((part) => given.includes(part)));
  if (!index) {
    throw invalid(
      'target',
      'names a partial index, so targetWhere (where in onConflictDoNothing) must repeat its condition',
    );
  }
  return { columns, where: writePredicate(index.condition ?? allOf(), table) };
}
