// Evaluates conditions on the client when they cannot be expressed as a filter on one collection.

import { valueIn, type Row } from '../query/expression.js';
import type { Operator, Predicate, Test } from '../query/predicate.js';
import { compare, equalityKey, type DataType, type Value } from '../schema/data-type.js';

const ACCEPTED_SIGNS = { $eq: [0], $ne: [-1, 1], $gt: [1], $gte: [0, 1], $lt: [-1], $lte: [-1, 0] };

export function matcherOf(predicate: Predicate): (row: Row) => boolean {
  if ('parts' in predicate) {
    const parts = predicate.parts.map(matcherOf);
    if (predicate.test === 'and') return (row) => parts.every((matches) => matches(row));
    return (row) => parts.some((matches) => matches(row));
  }
  const { subject } = predicate;
  switch (predicate.test) {
    case 'unknown':
      return () => false;
    case 'range':
      return (row) => relates(subject.type, valueIn(row, subject), predicate.operator, predicate.bound);
    case 'columns':
      return (row) => relates(subject.type, valueIn(row, subject), predicate.operator, valueIn(row, predicate.other));
    default: {
      const passes = valueTestOf(predicate);
      const wanted = !predicate.isNegated;
      return (row) => {
        const value = valueIn(row, subject);
        return value === null ? predicate.test === 'null' && wanted : passes(value) === wanted;
      };
    }
  }
}

export function relates(type: DataType, left: Value | null, operator: Operator, right: Value | null): boolean {
  return left !== null && right !== null && ACCEPTED_SIGNS[operator].includes(Math.sign(compare(type, left, right)));
}

function valueTestOf(test: Test): (value: Value) => boolean {
  if (test.test === 'null') return () => false;
  if (test.test === 'like') {
    const pattern = new RegExp(withoutBacktracking(test.segments), test.ignoresCase ? 'isu' : 'su');
    return (value) => pattern.test(String(value));
  }
  const { type } = test.subject;
  const keyOf = (value: Value): string => equalityKey(type.element ?? type, value);
  const keys = new Set(test.values.map(keyOf));
  const isListed = (value: Value): boolean => keys.has(keyOf(value));
  switch (test.test) {
    case 'in':
      return isListed;
    case 'arrayContains':
      return (items) => new Set((items as Value[]).filter(isListed).map(keyOf)).size === keys.size;
    case 'arrayContained':
      return (items) => (items as Value[]).every(isListed);
    case 'arrayOverlaps':
      return (items) => (items as Value[]).some(isListed);
  }
}

/**
 * The first match of each inner segment is as good as any. A lookahead commits to it, or many `%` would take exponential time.
 */
function withoutBacktracking([first, ...others]: readonly string[]): string {
  const last = others.pop();
  const inner = others.map((segment, at) => `(?=(.*?${segment}))\\${at + 1}`);
  return last === undefined ? `^${first}$` : `^${first}${inner.join('')}.*${last}$`;
}
