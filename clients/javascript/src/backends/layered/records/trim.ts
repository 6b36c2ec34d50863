// Removes the oldest undo log entries, by age or by size. A trim may be repeated, interrupted, or run by two processes
// at once. It is always safe: a snapshot that needs a removed entry throws `ViewTooOld`.

import type { Database, Range } from '../database.js';
import { below, HOLDS, LOG, numberIn, PAST, RETIRED, textIn, withPrefix } from './layout.js';
import { RETENTION_MS } from './log.js';
import { scanDatabase } from './view.js';

/** Removes the entries that are older than `RETENTION_MS`, unless a hold needs them. */
export async function trimByAge(database: Database, nowMs: bigint): Promise<void> {
  const held = await oldestHold(database, nowMs);
  const range = held === undefined ? withPrefix(LOG) : below(LOG, held);
  await trim(database, range, (key) => numberIn(key, LOG, 1) + RETENTION_MS <= nowMs);
}

/** Removes the entries that end at or before an offset, even if they are recent or held. */
export function trimToOffset(database: Database, offset: bigint): Promise<void> {
  return trim(database, withPrefix(LOG), (key) =>
    textIn(key, LOG, 2) === '' ? undefined : numberIn(key, LOG, 2) <= offset,
  );
}

/**
 * Removes entries up to the first that is not obsolete. An entry for which `isObsolete` returns `undefined` is removed
 * only together with a later one.
 */
async function trim(database: Database, range: Range, isObsolete: (key: string) => boolean | undefined): Promise<void> {
  for await (const keys of scanDatabase(database, range)) {
    const firstKept = keys.findIndex((key) => isObsolete(key) === false);
    const last = (firstKept < 0 ? keys : keys.slice(0, firstKept)).findLast(isObsolete);
    if (last !== undefined) await removeThrough(database, numberIn(last, LOG, 0));
    if (firstKept >= 0) return;
  }
}

/**
 * Removes the data that only snapshots up to this revision need. The log entries are removed last, so that the next
 * trim can finish an interrupted one.
 */
async function removeThrough(database: Database, revision: bigint): Promise<void> {
  await removeRange(database, below(PAST, revision + 1n));
  for await (const keys of scanDatabase(database, below(RETIRED, revision + 1n))) {
    const contentKeys = keys.map((key) => textIn(key, RETIRED, 1));
    await removeKeys(database, contentKeys);
    await removeKeys(database, keys);
  }
  await removeRange(database, below(LOG, revision + 1n));
}

/** Returns the oldest revision that is still held. Removes any expired holds that it passes. */
async function oldestHold(database: Database, nowMs: bigint): Promise<bigint | undefined> {
  const hasEnded = (key: string): boolean => numberIn(key, HOLDS, 1) <= nowMs;
  for await (const keys of scanDatabase(database, withPrefix(HOLDS))) {
    await removeKeys(database, keys.filter(hasEnded));
    const oldest = keys.find((key) => !hasEnded(key));
    if (oldest !== undefined) return numberIn(oldest, HOLDS, 0);
  }
  return undefined;
}

export async function removeRange(database: Database, range: Range): Promise<void> {
  for await (const keys of scanDatabase(database, range)) await removeKeys(database, keys);
}

export async function removeKeys(database: Database, keys: string[]): Promise<void> {
  if (keys.length > 0) await database.write(new Map(keys.map((key) => [key, undefined])));
}
