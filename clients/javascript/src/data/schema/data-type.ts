// Column data types: each defines the store's schema rules, and how values are converted and compared.

import Big from 'big.js';

import type { Check } from '../../input.js';

/** A value in its stored form, except that an exact number is the string of its digits. */
export type Value = string | number | boolean | object;

export interface DataType {
  /** The rules of the field in the schema of the collection. */
  readonly rules: { readonly type?: string; readonly [rule: string]: unknown };
  /** Validates and encodes an application value. */
  readonly encode: Check<Value>;
  /** Decodes a value for the application. Default: unchanged. */
  decode?(value: Value): unknown;
  /** Rounds a value before it is written. Values that are only compared are not rounded. */
  round?(value: Value): Value;
  /** Maps a value to the key by which it is compared. */
  sortKey?(value: Value): string | number;
  /** Whether values may have more digits than a JavaScript number can hold. */
  readonly isExact?: boolean;
  /** The decimal places of a `numeric`. */
  readonly scale?: number;
  /** Whether the type's sort order differs from the store's, as for enums. */
  readonly hasOwnOrder?: boolean;
  /** The type of the elements of an array. */
  readonly element?: DataType;
}

export function isScalar(type: DataType): boolean {
  return type.rules.type !== undefined && !type.element;
}

export function isNumeric({ rules }: DataType): boolean {
  return rules.type === 'integer' || rules.type === 'number' || rules.type === 'decimal';
}

export function decode(type: DataType, value: Value | null): unknown {
  return value !== null && type.decode ? type.decode(value) : value;
}

/** Converts a value to Extended JSON, for a document, a filter or an update. */
export function toExtendedJson(type: DataType, value: Value | null): unknown {
  if (value === null || !type.isExact) return value;
  const exact = (digits: unknown): object => ({ $numberDecimal: String(digits) });
  return Array.isArray(value) ? value.map(exact) : exact(value);
}

/** A string that is the same for two scalars if and only if they are equal. */
export function equalityKey(type: DataType, value: Value): string {
  return String(isNumeric(type) ? new Big(String(value)) : (type.sortKey?.(value) ?? value));
}

/** Negative if the first of two scalars is less, 0 if they are equal. */
export function compare(type: DataType, one: Value, other: Value): number {
  const left = type.sortKey?.(one) ?? one;
  const right = type.sortKey?.(other) ?? other;
  if (typeof left !== 'string' && typeof right !== 'string') return Number(left) - Number(right);
  return isNumeric(type) ? new Big(String(left)).cmp(String(right)) : compareCodePoints(String(left), String(right));
}

/** The store's order of strings. `<` compares UTF-16 units, which puts emoji before some letters. */
function compareCodePoints(left: string, right: string): number {
  let at = 0;
  while (at < left.length && left[at] === right[at]) at += 1;
  return (left.codePointAt(at) ?? -1) - (right.codePointAt(at) ?? -1);
}
