// Conditions as data, in negation normal form: `not` is pushed down to the tests of single values.
//
// This implements SQL's three-valued logic with plain booleans. A test on null is unknown, and so is its negation. With
// only `and` and `or` above it, unknown selects the same rows as false.

import type { Value } from '../schema/data-type.js';
import type { Expression } from './expression.js';

const OPPOSITES = { $eq: '$ne', $ne: '$eq', $gt: '$lte', $gte: '$lt', $lt: '$gte', $lte: '$gt' } as const;

export type Operator = keyof typeof OPPOSITES;
export type ArrayTest = 'arrayContains' | 'arrayContained' | 'arrayOverlaps';

/** A test of one value. */
export type Test = { subject: Expression; isNegated?: boolean } & (
  | { test: 'null' }
  | { test: 'in' | ArrayTest; values: readonly Value[] }
  // `segments` are regular expressions for the parts between the `%` of the pattern.
  | { test: 'like'; segments: readonly string[]; prefix: string; ignoresCase: boolean }
);

export type Predicate =
  | { test: 'and' | 'or'; parts: readonly Predicate[] }
  | { test: 'unknown'; subject: Expression }
  | { test: 'range'; subject: Expression; operator: Operator; bound: Value }
  | { test: 'columns'; subject: Expression; operator: Operator; other: Expression }
  | Test;

/** Joins predicates, without needless nesting. */
export function junction(test: 'and' | 'or', given: readonly Predicate[]): Predicate {
  const parts = given.flatMap((part) => (part.test === test ? part.parts : part));
  const [first, second] = parts;
  return first && !second ? first : { test, parts };
}

/** SQL's `IN`. */
export function membership(subject: Expression, items: readonly (Value | null)[]): Predicate {
  const values = items.filter((item) => item !== null);
  const parts: Predicate[] = [];
  if (values.length > 0) parts.push({ test: 'in', subject, values });
  if (values.length < items.length) parts.push({ test: 'unknown', subject });
  return junction('or', parts);
}

export function negation(predicate: Predicate): Predicate {
  if ('parts' in predicate) return junction(predicate.test === 'and' ? 'or' : 'and', predicate.parts.map(negation));
  if ('operator' in predicate) return { ...predicate, operator: OPPOSITES[predicate.operator] };
  return predicate.test === 'unknown' ? predicate : { ...predicate, isNegated: !predicate.isNegated };
}

/** The parts that must all hold. */
export function conjunctsOf(predicate: Predicate): readonly Predicate[] {
  return predicate.test === 'and' ? predicate.parts : [predicate];
}

export function expressionsOf(predicate: Predicate): Expression[] {
  if ('parts' in predicate) return predicate.parts.flatMap(expressionsOf);
  return predicate.test === 'columns' ? [predicate.subject, predicate.other] : [predicate.subject];
}
