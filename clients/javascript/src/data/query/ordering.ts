// The order of rows. As in PostgreSQL, null is greater than every value.

import { is, KIND } from '../kind.js';
import { compare } from '../schema/data-type.js';
import { scalarOf, valueIn, type AnyTables, type Expression, type Row } from './expression.js';

export interface Ordering<Tables extends string = AnyTables> {
  readonly [KIND]: 'ordering';
  readonly expression: Expression<unknown, Tables>;
  readonly isDescending: boolean;
}

/** Ascending, with `null` last. */
export function asc<Tables extends string>(expression: Expression<unknown, Tables>): Ordering<Tables> {
  return orderingOf(scalarOf(expression, 'asc'), 'asc');
}

/** Descending, with `null` first. */
export function desc<Tables extends string>(expression: Expression<unknown, Tables>): Ordering<Tables> {
  return { ...orderingOf(scalarOf(expression, 'desc'), 'desc'), isDescending: true };
}

export function orderingOf(given: unknown, operation: string): Ordering {
  if (is(given, 'ordering')) return given;
  return { [KIND]: 'ordering', expression: scalarOf(given, operation), isDescending: false };
}

export function compareRows(order: readonly Ordering[], one: Row, other: Row): number {
  for (const { expression, isDescending } of order) {
    const left = valueIn(one, expression);
    const right = valueIn(other, expression);
    const sign =
      left === null || right === null
        ? Number(left === null) - Number(right === null)
        : compare(expression.type, left, right);
    if (sign !== 0) return isDescending ? -sign : sign;
  }
  return 0;
}
