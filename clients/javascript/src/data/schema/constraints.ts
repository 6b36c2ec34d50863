// What the third argument of `pgTable` returns: indexes, keys of several columns, and checks.

import { invalid } from '../../errors.js';
import { listOf, members, nonEmptyText } from '../../input.js';
import { KIND, ofKind } from '../kind.js';
import type { Condition } from '../query/conditions.js';
import { orderingOf, type Ordering } from '../query/ordering.js';
import { unsupported } from '../unsupported.js';
import type { Column } from './column.js';

export type Constraint = Index | CheckConstraint;

export interface CheckConstraint {
  readonly [KIND]: 'constraint';
  readonly role: 'check';
  readonly name: string;
  readonly condition: Condition;
}

export class Index {
  readonly [KIND] = 'constraint';
  readonly role: 'index' | 'unique' | 'primaryKey';
  readonly name: string | undefined;
  /** @internal */
  keys: { column: Column; isDescending: boolean }[] = [];
  /** @internal */
  condition: Condition | undefined;

  readonly using = unsupported('using', 'use on()');
  readonly nullsNotDistinct = unsupported('nullsNotDistinct', 'make the columns notNull()');

  /** @internal */
  constructor(role: Index['role'], name: string | undefined) {
    this.role = role;
    this.name = name === undefined ? undefined : nonEmptyText(name, 'name');
  }

  on(...columns: (Column | Ordering)[]): this {
    if (columns.length === 0) throw invalid(this.role, 'must have at least one column');
    this.keys = columns
      .map((column) => orderingOf(column, this.role))
      .map(({ expression, isDescending }) => ({ column: ofKind(expression, 'column', this.role), isDescending }));
    return this;
  }

  /** Makes it a partial index, of the rows that meet the condition. */
  where(condition: Condition | undefined): this {
    this.condition = ofKind(condition, 'condition', 'where');
    return this;
  }
}

export function index(name?: string): Pick<Index, 'on' | 'using'> {
  return new Index('index', name);
}

/** No two rows may be equal in all of its columns. Rows with a `null` in one of them do not count. */
export function uniqueIndex(name?: string): Pick<Index, 'on' | 'using'> {
  return new Index('unique', name);
}

export function primaryKey(options: { name?: string; columns: readonly Column[] }): Constraint {
  const checks = { name: nonEmptyText, columns: listOf((column, argument) => ofKind(column, 'column', argument)) };
  const { name, columns = [] } = members(options, checks);
  return new Index('primaryKey', name).on(...columns);
}

/** The store refuses rows for which the condition is false. As in SQL, a comparison with `null` is not false. */
export function check(name: string, condition: Condition | undefined): Constraint {
  return {
    [KIND]: 'constraint',
    role: 'check',
    name: nonEmptyText(name, 'name'),
    condition: ofKind(condition, 'condition', 'check'),
  };
}
