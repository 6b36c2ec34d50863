// Encodes and decodes `Date` values in JSON.
//
// A date is stored as the plain string that schemas, filters, indexes and other languages expect. Its type is marked in
// the JSON text, which stores keep byte for byte: the first hyphen is escaped, as in
// "2026\u002D01-31T12:00:00.000000Z". No encoder writes a string that way, so a string that only looks like a date
// stays a string.
//
// The Python client marks a `datetime` with \u002d, in lower case.

import type { TypedField } from './generated/meshstore/v1/broker_pb.js';
import { hasMembers } from './input.js';
import { parseExact } from './numbers.js';

const HYPHEN = String.raw`\u002D`;
/**
 * Matches a marked date that is a whole string and not a member name. A quote that follows no backslash and precedes a
 * digit can only open a string.
 */
const MARKED = /(?<!\\)"\d{4}\\u002D\d\d-\d\dT[\d:.]+Z"(?!\s*:)/g;
const MARKED_BY_ANY_CLIENT = new RegExp(MARKED, 'gi');
const RFC_3339 = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:\.(\d{1,3})(\d*))?(Z|[+-]\d\d:\d\d)$/i;

/** The sub-millisecond digits of parsed dates. Without them, a filter on such a date would not match its own document. */
const FINER_DIGITS = new WeakMap<Date, { timeMs: number; digits: string }>();

/** Also true for a date from another realm, such as a frame or a test runner. */
export function isDate(value: unknown): value is Date {
  return Object.prototype.toString.call(value) === '[object Date]';
}

/** A fixed time zone and length make dates sort correctly as strings. */
export function dateJson(date: Date): string {
  const finer = FINER_DIGITS.get(date);
  const digits = finer?.timeMs === date.getTime() ? finer.digits : '';
  return `"${date.toISOString().slice(0, -1).replace('-', HYPHEN)}${digits.padEnd(3, '0')}Z"`;
}

/** Reads JSON, with a `Date` wherever one was written. */
export function parseWithDates(json: string): unknown {
  return parseMarked(json, MARKED);
}

/**
 * Like `parseWithDates`, but also converts Python's `datetime` values, and all fields that the schema declares as
 * `datetime`, whichever client wrote them.
 */
export function parseWithDeclaredDates(json: string, fields: readonly TypedField[]): unknown {
  const document = parseMarked(json, MARKED_BY_ANY_CLIENT);
  return fields.reduce((value, { path, type }) => (type === 'datetime' ? reviveAt(value, path) : value), document);
}

function parseMarked(json: string, marked: RegExp): unknown {
  const value = parseExact(json);
  // `JSON.parse` does not expose escapes, so the text is parsed a second time with each marked date replaced by null.
  const masked = json.includes('\\u002') ? json.replace(marked, 'null') : json;
  return masked === json ? value : reviveMarked(value, JSON.parse(masked));
}

function reviveAt(value: unknown, path: readonly string[]): unknown {
  if (Array.isArray(value)) return value.map((item) => reviveAt(item, path));
  const [name, ...rest] = path;
  if (name === undefined) return typeof value === 'string' ? toDate(value) : value;
  if (hasMembers(value) && Object.hasOwn(value, name)) value[name] = reviveAt(value[name], rest);
  return value;
}

function reviveMarked(value: unknown, masked: unknown): unknown {
  if (typeof value === 'string' && masked === null) return toDate(value);
  if (hasMembers(value) && hasMembers(masked)) {
    for (const name of Object.keys(value)) value[name] = reviveMarked(value[name], masked[name]);
  }
  return value;
}

/** A string that sorts like the time of a valid timestamp, with all its digits. */
export function timeKey(date: Date): string {
  return (JSON.parse(dateJson(date)) as string).slice(0, -1).padEnd('2026-01-31T12:00:00.000000000'.length, '0');
}

/** A string that is not a valid timestamp is returned unchanged. */
export function toDate(text: string): Date | string {
  const [, day, time, milliseconds = '', digits = '', zone] = RFC_3339.exec(text) ?? [];
  if (zone === undefined) return text;
  const date = new Date(`${day}T${time}.${milliseconds.padEnd(3, '0')}${zone.toUpperCase()}`);
  if (Number.isNaN(date.getTime())) return text;
  if (Number(digits) > 0) FINER_DIGITS.set(date, { timeMs: date.getTime(), digits });
  return date;
}
