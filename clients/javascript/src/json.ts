// Writes values as JSON, and refuses those that `JSON.stringify` would change or drop silently.

import { invalid } from './errors.js';
import { isPlainObject, kindOf, text, type Check } from './input.js';

/** The deepest nesting that a store takes. */
const MAX_DEPTH = 64;

/**
 * A JSON text that is stored and read byte for byte, for example because it has numbers beyond 2^53. It can stand for a whole
 * value, for metadata or for a document. With the option `raw`, reads return these.
 */
export class JsonText {
  readonly text: string;

  constructor(json: string) {
    this.text = text(json, 'text');
  }
}

/** Converts a value to JSON. The error names the type and the place of the first part that JSON does not have. */
export const json: Check<string> = (value, argument) => {
  if (value instanceof JsonText) return value.text;
  const violation = findViolation(value, []);
  if (violation) throw invalid(argument + violation.path, violation.rule);
  return JSON.stringify(value);
};

/** Like `json`, for what must be an object. */
export const jsonObject: Check<string> = (value, argument) => {
  if (value instanceof JsonText || isPlainObject(value)) return json(value, argument);
  throw invalid(argument, `must be an object, not ${kindOf(value)}`);
};

interface Violation {
  path: string;
  rule: string;
}

function findViolation(value: unknown, parents: object[]): Violation | undefined {
  if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value)) return;
  if (!Array.isArray(value) && !isPlainObject(value)) {
    return { path: '', rule: `is ${kindOf(value)}, which JSON does not have; ${adviceFor(value)}` };
  }
  if (parents.includes(value)) return { path: '', rule: 'contains itself, which JSON cannot express' };
  if (parents.length === MAX_DEPTH) return { path: '', rule: `is nested more than ${MAX_DEPTH} levels deep` };
  if (Object.getOwnPropertySymbols(value).some((key) => Object.prototype.propertyIsEnumerable.call(value, key))) {
    return { path: '', rule: 'has a symbol as a key, which JSON does not have' };
  }
  parents.push(value);
  for (const [key, member] of Array.isArray(value) ? value.entries() : Object.entries(value)) {
    const violation = findViolation(member, parents);
    if (violation) return { path: pathSegment(key) + violation.path, rule: violation.rule };
  }
  parents.pop();
  return undefined;
}

function pathSegment(key: string | number): string {
  return typeof key === 'string' && /^[\w$]+$/.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`;
}

function adviceFor(value: unknown): string {
  if (value === undefined) return 'leave it out, or use null';
  if (value instanceof Date) return 'store its toISOString()';
  if (typeof value === 'bigint') return 'store it as a string, or the whole value as a JsonText';
  return 'convert it to plain objects, arrays, strings, finite numbers, booleans or null';
}
