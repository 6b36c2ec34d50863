// Operands of filters that are dates. As on a node, they are compared by time.

import { isDate, timeKey, toDate } from '../../../dates.js';
import { invalid } from '../../../errors.js';
import { isPlainObject } from '../../../input.js';
import { compareTexts } from '../records/layout.js';

const DAY = /^\d{4}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])/;

/** Compares a value with a date: negative if the value is earlier, and `undefined` if they cannot be compared. */
export type DateOperand = (value: unknown) => number | undefined;

/** `undefined` unless the operand is a `Date` or `{ $date: ... }`. */
export function dateOperand(operand: unknown, argument: string): DateOperand | undefined {
  const isExtended = isPlainObject(operand) && Object.keys(operand).join() === '$date';
  const given = isExtended ? operand['$date'] : operand;
  if (!isExtended && !isDate(given)) return undefined;
  const key = timeKey(isDate(given) ? given : extendedDate(given, `${argument}.$date`));
  return (value) => {
    if (typeof value !== 'string') return undefined;
    const time = toDate(value);
    if (isDate(time)) return compareTexts(timeKey(time), key);
    // A `Date` is also compared with days and local times, as a string.
    return isDate(given) && DAY.test(value) ? compareTexts(value, `${key}Z`) : undefined;
  };
}

function extendedDate(given: unknown, argument: string): Date {
  const sinceEpoch = isPlainObject(given) ? given['$numberLong'] : given;
  const ms = typeof given === 'string' ? toDate(given).valueOf() : Number(sinceEpoch ?? NaN);
  const date = new Date(typeof ms === 'number' ? ms : NaN);
  if (Number.isNaN(date.getTime())) {
    throw invalid(argument, 'must be a time with its zone (2025-11-22T00:00:00Z), or milliseconds since 1970');
  }
  return date;
}
