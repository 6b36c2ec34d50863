// Reads and writes JSON numbers so that integers of any size keep their digits.
//
// An integer beyond 2^53 is a `bigint`. A `number` of that size is written with an exponent, so that it stays a `number`.

import { hasMembers } from './input.js';

/** Matches a string, with its colon if it is a member name, or a number. */
const SCALAR = /"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?|-?\d[\d.eE+-]*/g;
/** Every integer beyond 2^53 matches, and little else. */
const LONG_INTEGER = /(?:^|[:,[\s-])\d{16}/;
const INTEGER = /^-?\d+$/;

/** Like `JSON.parse`, but an integer that a `number` cannot hold is a `bigint`. */
export function parseExact(json: string): unknown {
  const value: unknown = JSON.parse(json);
  return LONG_INTEGER.test(json) ? reviveIntegers(value, parseLiterals(json)) : value;
}

/** Parses valid JSON, with the source text in place of each string and number. Node.js 20 does not expose that text. */
export function parseLiterals(json: string): unknown {
  return JSON.parse(json.replace(SCALAR, (token, colon) => (colon ? token : JSON.stringify(token))));
}

/** Whether `JSON.stringify` writes a finite number in a form that is read back as a `number`. */
export function isPlainNumber(value: number): boolean {
  return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
}

export function numberJson(value: number | bigint): string {
  return typeof value === 'bigint' || isPlainNumber(value) ? String(value) : value.toExponential();
}

function reviveIntegers(value: unknown, literals: unknown): unknown {
  if (typeof value === 'number') {
    return isPlainNumber(value) || !INTEGER.test(String(literals)) ? value : BigInt(String(literals));
  }
  if (hasMembers(value) && hasMembers(literals)) {
    for (const name of Object.keys(value)) value[name] = reviveIntegers(value[name], literals[name]);
  }
  return value;
}
