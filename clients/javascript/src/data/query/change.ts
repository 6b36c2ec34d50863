// The builders of `db.update()` and `db.delete()`.

import { invalid } from '../../errors.js';
import { deleteRows, updateRows, type Target, type Written } from '../run/change.js';
import type { Session } from '../run/session.js';
import type { NameOf, Table, TableDefinition } from '../schema/table.js';
import { unsupported, USE_TWO_QUERIES } from '../unsupported.js';
import { changeOf, type Assignments } from './assignments.js';
import { allOf, type Condition } from './conditions.js';
import { checkColumns } from './expression.js';
import { expressionsOf, type Predicate } from './predicate.js';
import type { Selection } from './selection.js';
import { Write, type Returned, type WriteResult } from './write.js';

export interface UpdateSet<T extends Table> {
  /** Members that are `undefined` are left out. */
  set(assignments: Assignments<T>): Change<T>;
}

/** An update or a delete. Without `where` it changes every row. */
export class Change<T extends Table, Result = WriteResult> extends Write<Result> {
  /** Absent in a delete. */
  readonly #update: { assignments: unknown } | undefined;
  #where = allOf();

  readonly from = unsupported('update from other tables', USE_TWO_QUERIES);

  /** @internal */
  constructor(session: Session, table: T, update?: { assignments: unknown }) {
    super(session, table);
    this.#update = update;
  }

  /**
   * Adds a condition, combined with earlier ones by AND. The statement is refused if the condition, or any part of it,
   * is `undefined`.
   */
  where(condition: Condition<NameOf<T>> | undefined, ...more: never[]): this {
    this.#where = allOf(this.#where, condition, ...more);
    return this;
  }

  /** Returns the rows as they are after the update, or were before the delete. */
  returning<S extends Selection<NameOf<T>> | undefined = undefined>(selection?: S): Change<T, Returned<T, NoInfer<S>>> {
    return this.withReturning(selection);
  }

  /** @internal */
  protected compileWrite(target: Target): (session: Session) => Promise<Written> {
    const where = writePredicate(this.#where, this.table);
    const change = this.#update && changeOf(this.table, this.#update.assignments);
    return (session) => (change ? updateRows(session, target, where, change) : deleteRows(session, target, where));
  }
}

/** @internal */
export function writePredicate({ predicate, hasOmission }: Condition, table: TableDefinition): Predicate {
  if (hasOmission) throw invalid('where', 'is undefined, or has such a part, so it may select more rows than you mean');
  checkColumns(expressionsOf(predicate), [table]);
  return predicate;
}
