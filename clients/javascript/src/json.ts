// Writes values as JSON, and refuses those that `JSON.stringify` would change or drop silently.

import { dateJson, isDate } from './dates.js';
import { invalid } from './errors.js';
import { isPlainObject, kindOf, text, type Check } from './input.js';
import { isPlainNumber, numberJson } from './numbers.js';

/** The maximum nesting depth that a store accepts. */
const MAX_DEPTH = 64;

const BRAND = Symbol.for('meshstore.JsonText');

/**
 * A JSON text that is stored and read byte for byte, for example because it has decimals that a `number` would round. It can stand for a whole
 * value, for metadata or for a document. With the option `raw`, reads return these.
 */
export class JsonText {
  readonly text: string;

  constructor(json: string) {
    this.text = text(json, 'text');
  }

  /** @internal */
  get [BRAND](): true {
    return true;
  }

  /** @internal As with errors, `instanceof` also accepts instances from another copy of this package. */
  static [Symbol.hasInstance](value: unknown): boolean {
    if (this !== JsonText) return Function.prototype[Symbol.hasInstance].call(this, value);
    return typeof value === 'object' && value !== null && BRAND in value;
  }
}

/**
 * Converts a value to JSON, without the members that are `undefined`. The error names the type and the path of the first part
 * that JSON cannot represent.
 */
export const json: Check<string> = (value, argument) => encode(value, argument, 'data');

/** Like `json`, but the value must be an object. */
export const jsonObject: Check<string> = (value, argument) => json(anObject(value, argument), argument);

/**
 * A filter in MongoDB's notation. It may hold a `RegExp`, but no `undefined`: dropping that member would make the
 * filter match more documents.
 */
export const filterJson: Check<string> = (value, argument) => {
  if (value === undefined) throw invalid(argument, 'must be given; {} selects all documents');
  return encode(anObject(value, argument), argument, 'query');
};

/** Like `filterJson`, for the filter of an index or a stage of a pipeline. Outside of `$match` a `Date` is a plain value. */
export const expressionJson: Check<string> = (value, argument) => encode(anObject(value, argument), argument, 'filter');

/** An update in MongoDB's notation: data, except that `$pull` holds filters. */
export const updateJson: Check<string> = (value, argument) => encode(anObject(value, argument), argument, 'update');

/** What is being encoded. A `query` is a `filter` whose dates are compared as points in time. */
type Notation = 'data' | 'filter' | 'query' | 'update';

/** The state of a walk through a value. */
interface Walk {
  parents: object[];
  /** Whether `JSON.stringify`, which is several times faster than `stringify`, can write everything visited so far. */
  isPlain: boolean;
}

interface Violation {
  path: string;
  rule: string;
}

function anObject(value: unknown, argument: string): object {
  if (value instanceof JsonText || isPlainObject(value)) return value;
  throw invalid(argument, `must be an object, not ${kindOf(value)}`);
}

function encode(value: unknown, argument: string, notation: Notation): string {
  if (value instanceof JsonText) return value.text;
  const walk: Walk = { parents: [], isPlain: true };
  const violation = findViolation(value, notation === 'query' ? 'filter' : notation, walk);
  if (violation) throw invalid(argument + violation.path, violation.rule);
  return walk.isPlain ? JSON.stringify(value) : stringify(value, notation);
}

function findViolation(value: unknown, notation: Notation, walk: Walk): Violation | undefined {
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return;
  if (typeof value === 'number' && isPlainNumber(value)) return;
  if (!Array.isArray(value) && !isPlainObject(value)) {
    walk.isPlain = false;
    const rule = brokenRule(value, notation);
    return rule === undefined ? undefined : { path: '', rule };
  }
  const { parents } = walk;
  if (parents.includes(value)) return { path: '', rule: 'contains itself, which JSON cannot express' };
  if (parents.length === MAX_DEPTH) return { path: '', rule: `is nested more than ${MAX_DEPTH} levels deep` };
  if (Object.getOwnPropertySymbols(value).some((key) => Object.prototype.propertyIsEnumerable.call(value, key))) {
    return { path: '', rule: 'has a symbol as a key, which JSON does not have' };
  }
  parents.push(value);
  for (const [key, member] of Array.isArray(value) ? value.entries() : Object.entries(value)) {
    if (member === undefined && typeof key === 'string' && notation !== 'filter') continue;
    const violation = findViolation(member, notation === 'update' && key === '$pull' ? 'filter' : notation, walk);
    if (violation) return { path: pathSegment(key) + violation.path, rule: violation.rule };
  }
  parents.pop();
  return undefined;
}

/** Why a value that `JSON.stringify` does not handle cannot be written; `undefined` if it can. */
function brokenRule(value: unknown, notation: Notation): string | undefined {
  if (typeof value === 'bigint' || Number.isFinite(value)) return undefined;
  if (isDate(value)) {
    const year = value.getUTCFullYear();
    return year >= 1 && year <= 9999 ? undefined : 'must be a valid Date in the years 1 to 9999';
  }
  if (notation === 'filter' && isRegExp(value)) {
    return /[vy]/.test(value.flags) ? 'must be a RegExp without the flags v and y' : undefined;
  }
  if (notation === 'filter' && value === undefined) {
    return 'is undefined; leave the condition out to select more, or use null to select a missing field';
  }
  return `is ${kindOf(value)}, which JSON does not have; ${adviceFor(value)}`;
}

/** Writes a value that has no violation. */
function stringify(value: unknown, notation: Notation): string {
  if (typeof value === 'number' || typeof value === 'bigint') return numberJson(value);
  if (typeof value !== 'object' || value === null) return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map((item) => stringify(item, notation)).join(',')}]`;
  if (isDate(value)) return notation === 'query' ? `{"$date":${dateJson(value)}}` : dateJson(value);
  if (isRegExp(value)) {
    // The store always matches Unicode, and the other flags do not change whether a text matches.
    return JSON.stringify({
      $regularExpression: { pattern: value.source, options: value.flags.replace(/[^ims]/g, '') },
    });
  }
  const defined = Object.entries(value).filter(([, member]) => member !== undefined);
  return `{${defined.map(([name, member]) => `${JSON.stringify(name)}:${stringify(member, notationOf(name, notation))}`).join(',')}}`;
}

function notationOf(member: string, parent: Notation): Notation {
  if (member === '$date') return 'data';
  return parent === 'filter' && member === '$match' ? 'query' : parent;
}

function isRegExp(value: unknown): value is RegExp {
  return Object.prototype.toString.call(value) === '[object RegExp]';
}

function pathSegment(key: string | number): string {
  return typeof key === 'string' && /^[\w$]+$/.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`;
}

function adviceFor(value: unknown): string {
  if (value === undefined) return 'leave it out, or use null';
  return 'convert it to plain objects, arrays, strings, finite numbers, booleans, dates or null';
}
