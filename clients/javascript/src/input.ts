// Run-time validation of arguments. Plain JavaScript is not type-checked, and a misspelled option must be an error.
//
// Checked here: types, ranges of numbers, and that a string can be sent unchanged. Length limits and naming rules are left to
// the store.

import { invalid } from './errors.js';

/** Returns the value as a `T`, or throws `InvalidArgument` that names the argument. */
export type Check<T> = (value: unknown, argument: string) => T;

export type Checked<Checks> = { [Name in keyof Checks]?: Checks[Name] extends Check<infer T> ? T : never };

/** Names the type of a value, without showing its content. */
export function kindOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  if (typeof value === 'number' && !Number.isFinite(value)) return String(value);
  if (typeof value !== 'object') return `a ${typeof value}`;
  if (isPlainObject(value)) return 'an object';
  const name: unknown = value.constructor?.name;
  return `an instance of ${typeof name === 'string' && name ? name : 'a class'}`;
}

/** Whether the value is an object without a class. It may come from another realm, such as a frame or a test runner. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Whether the value is an object or an array. */
export function hasMembers(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

export function isBytes(value: unknown): value is Uint8Array {
  return ArrayBuffer.isView(value) && Object.prototype.toString.call(value) === '[object Uint8Array]';
}

export const text: Check<string> = (value, argument) => {
  if (typeof value !== 'string') throw invalid(argument, `must be a string, not ${kindOf(value)}`);
  // UTF-8 would replace the surrogate, and two different keys would become one.
  if (!value.isWellFormed()) throw invalid(argument, 'must not contain half of a surrogate pair');
  return value;
};

export const nonEmptyText: Check<string> = (value, argument) => {
  if (value === '') throw invalid(argument, 'must not be empty');
  return text(value, argument);
};

/** A text that is sent as an HTTP header. */
export const headerValue: Check<string> = (value, argument) => {
  const given = nonEmptyText(value, argument);
  if (!/^[!-~]+$/.test(given)) throw invalid(argument, 'must consist of visible ASCII characters');
  return given;
};

/** A string is encoded as UTF-8. */
export function bytes(value: unknown, argument: string): Uint8Array {
  if (isBytes(value)) return value;
  if (typeof value === 'string') return new TextEncoder().encode(text(value, argument));
  throw invalid(argument, `must be a Uint8Array or a string, not ${kindOf(value)}`);
}

export const flag: Check<boolean> = (value, argument) => {
  if (typeof value !== 'boolean') throw invalid(argument, `must be true or false, not ${kindOf(value)}`);
  return value;
};

export function between(min: number, max: number): Check<number> {
  return (value, argument) => {
    if (typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max) return value;
    throw invalid(argument, `must be a whole number from ${min} to ${max}`);
  };
}

export const nonNegative: Check<number> = between(0, Number.MAX_SAFE_INTEGER);

export const uint32: Check<number> = between(0, 2 ** 32 - 1);

/**
 * A limit or a duration. 0 is rejected: on the wire it means "none", which is not what a caller that computed 0
 * intends.
 */
export const positive: Check<bigint> = (value, argument) =>
  BigInt(between(1, Number.MAX_SAFE_INTEGER)(value, argument));

export const uint64: Check<bigint> = (value, argument) => {
  const whole = typeof value === 'number' && Number.isSafeInteger(value) ? BigInt(value) : value;
  if (typeof whole === 'bigint' && BigInt.asUintN(64, whole) === whole) return whole;
  throw invalid(argument, 'must be a whole number from 0 to 2^64 - 1');
};

export const signal: Check<AbortSignal> = (value, argument) => {
  if (value instanceof AbortSignal) return value;
  throw invalid(argument, `must be an AbortSignal, not ${kindOf(value)}`);
};

export const callback: Check<(...parameters: unknown[]) => unknown> = (value, argument) => {
  if (typeof value !== 'function') throw invalid(argument, `must be a function, not ${kindOf(value)}`);
  return value as () => unknown;
};

/** Accepts any value; the function that receives it validates it. */
export const unchecked: Check<unknown> = (value) => value;

/** Accepts a key of `table`, and returns the value for that key. */
export function oneOf<T>(table: Readonly<Record<string, T>>): Check<T> {
  return (value, argument) => {
    if (typeof value === 'string' && Object.hasOwn(table, value)) return table[value] as T;
    throw invalid(argument, `must be one of ${Object.keys(table).join(', ')}`);
  };
}

export function listOf<T>(check: Check<T>): Check<T[]> {
  return (value, argument) => {
    if (!Array.isArray(value)) throw invalid(argument, `must be an array, not ${kindOf(value)}`);
    return Array.from(value, (item, index) => check(item, `${argument}[${index}]`));
  };
}

export const object: Check<Record<string, unknown>> = (value, argument) => {
  if (!isPlainObject(value)) throw invalid(argument, `must be an object, not ${kindOf(value)}`);
  return value;
};

/**
 * Checks an options object, each member by its entry in `checks`. All are optional: `undefined` counts as absent. Unknown
 * members are refused.
 */
export function members<Checks extends Record<string, Check<unknown>>>(
  given: unknown,
  checks: Checks,
  argument?: string,
): Checked<Checks> {
  const checked: Record<string, unknown> = {};
  for (const [member, value] of Object.entries(object(given, argument ?? 'options'))) {
    const check = Object.hasOwn(checks, member) ? checks[member] : undefined;
    const field = argument ? `${argument}.${member}` : member;
    if (!check) throw invalid(field, `is unknown here; known are: ${Object.keys(checks).join(', ') || 'none'}`);
    if (value !== undefined) checked[member] = check(value, field);
  }
  return checked as Checked<Checks>;
}

/** A member that must be given. */
export function required<T>(value: T | undefined, argument: string): T {
  if (value === undefined) throw invalid(argument, 'must be given');
  return value;
}
