// The operators of `where`. Each immediately validates its value against the column's type, so a value can never be
// interpreted as an operator.

import { invalid } from '../../errors.js';
import { listOf, text } from '../../input.js';
import { is, KIND, ofKind } from '../kind.js';
import { isNumeric, type DataType } from '../schema/data-type.js';
import { refuse, USE_JOINS } from '../unsupported.js';
import { expressionOf, scalarOf, type AnyTables, type Expression } from './expression.js';
import { junction, membership, negation, type ArrayTest, type Operator, type Predicate } from './predicate.js';

/** A condition on the columns of the tables with these names. */
export interface Condition<Tables extends string = AnyTables> {
  readonly [KIND]: 'condition';
  /** Used only for type inference. */
  readonly _?: { table: Tables };
  /** @internal */
  readonly predicate: Predicate;
  /** @internal Whether any part of the condition was `undefined` and was dropped. */
  readonly hasOmission?: boolean;
}

type Data<E extends Expression> = E['_']['data'];
type On<E extends Expression> = Condition<E['_']['table']>;
/** A column may be compared with one whose `$type` differs. */
type Widened<T> = T extends string ? string : T extends number ? number : T;
type TablesOf<C> = C extends Condition<infer Tables> ? Tables : never;

export type Comparison = <E extends Expression, Other extends string = never>(
  left: E,
  right: Data<E> | Expression<Widened<Data<E>>, Other>,
) => Condition<E['_']['table'] | NoInfer<Other>>;

export type Junction = <Parts extends (Condition | undefined)[]>(
  ...parts: Parts
) => Condition<TablesOf<Parts[number]>> | (Parts extends [Condition, ...unknown[]] ? never : undefined);

export type Like = <E extends Expression<string>>(column: E, pattern: string) => On<E>;
export type ArrayComparison = <E extends Expression<unknown[]>>(column: E, values: Readonly<Data<E>>) => On<E>;

export const eq = comparison('$eq');
export const ne = comparison('$ne');
export const gt = comparison('$gt');
export const gte = comparison('$gte');
export const lt = comparison('$lt');
export const lte = comparison('$lte');

/** Parts that are `undefined` are left out. `update` and `delete` refuse such a condition. */
export const and = ((...parts) => (parts.every(isOmitted) ? undefined : combine('and', parts))) as Junction;

/** Drops `undefined` parts, like `and`. Without any argument it matches no row. */
export const or = ((...parts) =>
  parts.length > 0 && parts.every(isOmitted) ? undefined : combine('or', parts)) as Junction;

/** `%` matches any string, `_` matches one character, and a backslash escapes the next character. */
export const like: Like = (column, pattern) => matching(column, pattern, 'like');
export const ilike: Like = (column, pattern) => matching(column, pattern, 'ilike');
export const notLike: Like = (column, pattern) => not(like(column, pattern));
export const notIlike: Like = (column, pattern) => not(ilike(column, pattern));

/** The array contains all of the values. */
export const arrayContains = arrayComparison('arrayContains');
/** Every element of the array is among the values. */
export const arrayContained = arrayComparison('arrayContained');
/** The array contains at least one of the values. */
export const arrayOverlaps = arrayComparison('arrayOverlaps');

export function not<Tables extends string>(condition: Condition<Tables>): Condition<Tables> {
  return { ...condition, predicate: negation(ofKind(condition, 'condition', 'not').predicate) };
}

export function isNull<E extends Expression>(column: E): On<E> {
  return conditionOf({ test: 'null', subject: expressionOf(column, 'isNull') });
}

export function isNotNull<E extends Expression>(column: E): On<E> {
  return not(isNull(column));
}

/** An empty list matches no row. */
export function inArray<E extends Expression>(column: E, values: readonly Data<E>[]): On<E> {
  const subject = scalarOf(column, 'inArray');
  if ('then' in Object(values)) refuse('subqueries', USE_JOINS);
  const items = listOf((item, at) => (item === null ? null : subject.type.encode(item, at)))(values, subject.label);
  return conditionOf(membership(subject, items));
}

/** An empty list matches every row. */
export function notInArray<E extends Expression>(column: E, values: readonly Data<E>[]): On<E> {
  return not(inArray(column, values));
}

/** Includes both bounds. */
export function between<E extends Expression>(column: E, low: Data<E>, high: Data<E>): On<E> {
  return allOf(gte(column, low), lte(column, high));
}

export function notBetween<E extends Expression>(column: E, low: Data<E>, high: Data<E>): On<E> {
  return not(between(column, low, high));
}

/** Like `and`, but without parts it matches every row. */
export function allOf(...parts: (Condition | undefined)[]): Condition {
  return combine('and', parts);
}

function conditionOf(predicate: Predicate): Condition {
  return { [KIND]: 'condition', predicate };
}

function isOmitted(part: unknown): boolean {
  return part === undefined;
}

function combine(test: 'and' | 'or', given: readonly unknown[]): Condition {
  const parts = given.filter((part) => !isOmitted(part)).map((part) => ofKind(part, 'condition', 'condition'));
  const predicates = parts.map(({ predicate }) => predicate);
  const hasOmission = parts.length < given.length || parts.some((part) => part.hasOmission);
  return { ...conditionOf(junction(test, predicates)), hasOmission };
}

function comparison(operator: Operator): Comparison {
  return (left, right: unknown) => {
    const subject = scalarOf(left, operator.slice(1));
    if (right === null) return conditionOf({ test: 'unknown', subject });
    if (is(right, 'column') || is(right, 'aggregate')) {
      if (familyOf(subject.type) !== familyOf(right.type)) {
        throw invalid(subject.label, `cannot be compared with ${right.label}, which has another type`);
      }
      return conditionOf({ test: 'columns', subject, operator, other: right });
    }
    const value = subject.type.encode(right, subject.label);
    if (operator !== '$eq' && operator !== '$ne')
      return conditionOf({ test: 'range', subject, operator, bound: value });
    return conditionOf({ test: 'in', subject, values: [value], isNegated: operator === '$ne' });
  };
}

/** Types of one family can be compared. */
function familyOf(type: DataType): string | undefined {
  if (type.hasOwnOrder) return JSON.stringify(type.rules);
  return isNumeric(type) ? 'number' : type.rules.type;
}

function arrayComparison(test: ArrayTest): ArrayComparison {
  return (column, values) => {
    const subject = expressionOf(column, test);
    const { element } = subject.type;
    if (!element) throw invalid(test, `needs an array, which ${subject.label} is not`);
    return conditionOf({ test, subject, values: listOf(element.encode)(values, subject.label) });
  };
}

function matching(column: Expression, pattern: string, operation: 'like' | 'ilike'): Condition {
  const subject = expressionOf(column, operation);
  if (subject.type.rules.type !== 'string') throw invalid(operation, `needs text, which ${subject.label} is not`);
  const segments: string[] = [];
  let segment = '';
  for (const [token, escaped] of text(pattern, 'pattern').matchAll(/\\(.)|./gsu)) {
    if (token === '\\') throw invalid('pattern', 'must not end with a single backslash');
    if (token === '%') {
      segments.push(segment);
      segment = '';
    } else {
      segment += token === '_' ? '.' : (escaped ?? token).replace(/[\\^$.*+?()[\]{}|]/, '\\$&');
    }
  }
  const ignoresCase = operation === 'ilike';
  const prefix = ignoresCase ? '' : pattern.replace(/[%_\\].*/s, '');
  return conditionOf({ test: 'like', subject, segments: [...segments, segment], prefix, ignoresCase });
}
