// What snapshots and drafts have in common: records that do not change while they are read.

import type { Database, Range } from '../database.js';
import { compareTexts, successor } from './layout.js';

/** The maximum number of records in one request to a database. */
export const STEP = 500;

export interface View {
  /** The values of records, in the order of the keys. */
  get(keys: string[]): Promise<(Uint8Array | undefined)[]>;
  /** Returns the first batch of keys in a range. */
  firstKeys(range: Range): Promise<Slice>;
}

/** A range together with all its keys. */
export interface Slice extends Range {
  keys: string[];
}

/** Yields all keys of a range, in batches. */
export async function* scan(view: Pick<View, 'firstKeys'>, range: Range): AsyncGenerator<string[], void> {
  for (let { from } = range; compareTexts(from, range.to) < 0;) {
    const slice = await view.firstKeys({ from, to: range.to });
    if (slice.keys.length > 0) yield slice.keys;
    from = slice.to;
  }
}

/** Like `scan`, but reads the live database without snapshot isolation. */
export function scanDatabase(database: Database, range: Range): AsyncGenerator<string[], void> {
  return scan({ firstKeys: (rest) => readSlice(database, rest) }, range);
}

export async function readSlice(database: Database, range: Range): Promise<Slice> {
  const keys = await database.keys(range, STEP);
  const last = keys[STEP - 1];
  return { keys, from: range.from, to: last === undefined ? range.to : successor(last) };
}

/** Adds the keys that have a value in `overrides`, and removes those that have `undefined`. */
export function overridden(slice: Slice, overrides: ReadonlyMap<string, unknown>): Slice {
  const keys = slice.keys.filter((key) => !overrides.has(key));
  for (const [key, value] of overrides) {
    if (value !== undefined && compareTexts(slice.from, key) <= 0 && compareTexts(key, slice.to) < 0) keys.push(key);
  }
  return { ...slice, keys: keys.toSorted(compareTexts) };
}

export function* chunks<T>(items: T[], size = STEP): Generator<T[], void> {
  for (let start = 0; start < items.length; start += size) yield items.slice(start, start + size);
}
