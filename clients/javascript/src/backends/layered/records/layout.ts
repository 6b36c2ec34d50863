// The keys of all records. They are persisted, so they never change. The values are in `proto/layered/records.proto`.
//
//   n/NAME                     a namespace, which names the PREFIX `d/RANDOM/` of its data
//   PREFIXv/KEY                a value
//   PREFIXc/RANDOM             the content of a large value
//   PREFIXe/TIME/BYTES/KEY     a value expires at this time
//   e/TIME/NAME                a namespace may have expired values from this time on
//   g/PREFIX                   the namespace was cleared or deleted: all records with this prefix are garbage
//   r/REVISION/CONTENT_KEY     no later revision has this content: it is garbage once this revision cannot be read
//   l/REVISION/TIME            the undo log: the commit that followed this revision
//   l/REVISION/TIME/OFFSET     the same, written by a process that limits the log's size: the entry ends at this offset
//   p/REVISION/POSITION        a value which that commit has replaced
//   h/REVISION/TIME            a hold: somebody wants to read this revision until that time
//   t                          the turn to commit
//   o                          the last OFFSET: the size of all entries that ever had one
//
// Numbers have 16 hexadecimal digits, so that they sort like texts.

import { randomId, type Range } from '../database.js';

export const NAMESPACES = 'n/';
const DATA = 'd/';
export const VALUES = 'v/';
export const CONTENTS = 'c/';
export const EXPIRIES = 'e/';
export const GARBAGE = 'g/';
export const RETIRED = 'r/';
export const LOG = 'l/';
export const PAST = 'p/';
export const HOLDS = 'h/';
export const TURN = 't';
export const LOG_OFFSET = 'o';

/** The value of a record whose key holds all its information. */
export const MARK = new Uint8Array(1);

const DIGITS = 16;

export function keyOf(prefix: string, ...parts: (bigint | string)[]): string {
  const texts = parts.map((part) => (typeof part === 'string' ? part : part.toString(16).padStart(DIGITS, '0')));
  return prefix + texts.join('/');
}

/** Parses the number at `position` among the parts of a key built by `keyOf`. */
export function numberIn(key: string, prefix: string, position: number): bigint {
  return BigInt(`0x${textIn(key, prefix, position).slice(0, DIGITS)}`);
}

/** Returns the rest of a key built by `keyOf`, from the part at `position`. Only numbers may precede that part. */
export function textIn(key: string, prefix: string, position: number): string {
  return key.slice(prefix.length + position * (DIGITS + 1));
}

export function newDataPrefix(): string {
  return `${DATA}${randomId()}/`;
}

/** The PREFIX of a key, or an empty string if it has none. */
export function dataPrefixOf(key: string): string {
  return key.startsWith(DATA) ? key.slice(0, key.indexOf('/', DATA.length) + 1) : '';
}

/** The keys whose first part is less than a number. */
export function below(prefix: string, number: bigint): Range {
  return { from: prefix, to: keyOf(prefix, number) };
}

export function withPrefix(prefix: string): Range {
  const points = Array.from(prefix.replace(/\u{10ffff}+$/u, ''));
  const last = points.pop()?.codePointAt(0) ?? 0;
  // Skip the surrogate range, which holds no characters.
  return { from: prefix, to: points.join('') + String.fromCodePoint(last === 0xd7ff ? 0xe000 : last + 1) };
}

/** The smallest key that is greater than `key`. */
export function successor(key: string): string {
  return `${key}\0`;
}

/**
 * Compares by code points, which is the order of the bytes in UTF-8. `<` compares by UTF-16 units, which gives a different order.
 */
export function compareTexts(left: string, right: string): number {
  for (let index = 0; index < left.length && index < right.length; index += 1) {
    if (left[index] !== right[index]) return (left.codePointAt(index) ?? 0) - (right.codePointAt(index) ?? 0);
  }
  return left.length - right.length;
}
