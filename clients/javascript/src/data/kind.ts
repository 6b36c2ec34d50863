// Distinguishes data layer objects from user values.
//
// The mark is a symbol, which no parsed request can contain. It is a registered one, since `instanceof` fails if a program has
// two copies of the package: an ES module alongside CommonJS, or after a hot reload.

import { invalid } from '../errors.js';
import { kindOf } from '../input.js';
import type { Aggregate } from './query/aggregates.js';
import type { Excluded, Increment } from './query/assignments.js';
import type { Condition } from './query/conditions.js';
import type { Ordering } from './query/ordering.js';
import type { Column, ColumnBuilder } from './schema/column.js';
import type { Constraint } from './schema/constraints.js';
import type { Table } from './schema/table.js';

export const KIND: unique symbol = Symbol.for('meshstore.data.kind');

interface Kinds {
  aggregate: Aggregate;
  column: Column;
  'column definition': ColumnBuilder;
  condition: Condition;
  constraint: Constraint;
  excluded: Excluded;
  increment: Increment;
  ordering: Ordering;
  table: Table;
}

export function is<K extends keyof Kinds>(value: unknown, kind: K): value is Kinds[K] {
  return typeof value === 'object' && value !== null && KIND in value && value[KIND] === kind;
}

/** Returns the value, or throws `InvalidArgument` if it is of another kind. */
export function ofKind<K extends keyof Kinds>(value: unknown, kind: K, argument: string): Kinds[K] {
  if (is(value, kind)) return value;
  throw invalid(argument, `must be a ${kind}, not ${kindOf(value)}`);
}
