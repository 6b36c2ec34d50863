// The undo log. Each commit records which records it changes and their previous values, so that readers can keep
// reading the previous revision, and so that a process that lost the response can learn whether its commit was applied.
//
// The log is kept for a minute. In a database with a memory limit it also has a maximum size. To enforce that, each
// entry has an offset, like a position in a file. All processes advance one shared offset record, so the maximum holds
// however many of them write.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';

import { CommitRecordSchema, LogOffsetRecordSchema, type CommitRecord } from '../../../generated/layered/records_pb.js';
import { newHead, revisionOf, type Commit, type Database, type Head } from '../database.js';
import type { Draft } from './draft.js';
import { keyOf, LOG, LOG_OFFSET, PAST } from './layout.js';
import { scanDatabase } from './view.js';

/** How long an entry is kept without a hold. */
export const RETENTION_MS = 60_000n;

/** The approximate memory overhead of a record in Redis, beyond its value and two copies of its key. */
const RECORD_OVERHEAD_BYTES = 160;
/** A size-limited log is trimmed each time it grows by `maxLogBytes / TRIMS_PER_LOG`. */
const TRIMS_PER_LOG = 8n;

interface CommitOptions {
  parent: Head;
  revision: bigint;
  nowMs: bigint;
  makesRoom: boolean;
  maxLogBytes?: bigint;
}

export interface LoggedCommit extends Commit {
  /** If the commit is applied, the log must be trimmed to this offset. */
  trimOffset?: bigint;
}

/** Builds the commit for a draft, including its undo log entry. */
export async function commitOf(draft: Draft, options: CommitOptions): Promise<LoggedCommit> {
  const { parent, revision, nowMs, makesRoom, maxLogBytes } = options;
  const entry = create(CommitRecordSchema, { parent, head: newHead(revision), timeMs: nowMs });
  const changes = new Map(draft.changes);
  let undoBytes = draft.retiredBytes;
  for (const [key, original] of await draft.originals([...changes.keys()])) {
    if (original) {
      const past = pastKey(entry, entry.replacedKeys.length);
      changes.set(past, original);
      undoBytes += recordBytes(past, original);
    }
    (original ? entry.replacedKeys : entry.createdKeys).push(key);
  }
  const entryKey = keyOf(LOG, revisionOf(parent), nowMs);
  const entryValue = toBinary(CommitRecordSchema, entry);
  const commit = { parent, head: entry.head, changes, makesRoom };
  if (maxLogBytes === undefined) {
    changes.set(entryKey, entryValue);
    return commit;
  }

  const [stored] = await draft.get([LOG_OFFSET]);
  const start = fromBinary(LogOffsetRecordSchema, stored ?? new Uint8Array()).offset;
  const end = start + BigInt(undoBytes + recordBytes(entryKey, entryValue));
  changes.set(keyOf(LOG, revisionOf(parent), nowMs, end), entryValue);
  changes.set(LOG_OFFSET, toBinary(LogOffsetRecordSchema, create(LogOffsetRecordSchema, { offset: end })));
  return { ...commit, trimOffset: trimOffsetAfter(start, end, maxLogBytes) };
}

/**
 * Returns the offset to trim to if this entry crosses a multiple of the trim step, so that only one commit across all
 * processes trims per step. The trim frees enough space for the next step.
 */
function trimOffsetAfter(start: bigint, end: bigint, maxLogBytes: bigint): bigint | undefined {
  const step = maxLogBytes / TRIMS_PER_LOG + 1n;
  return start / step === end / step ? undefined : end + step - maxLogBytes;
}

function recordBytes(key: string, value: Uint8Array): number {
  return 2 * key.length + value.length + RECORD_OVERHEAD_BYTES;
}

/** The key that stores the previous value of `entry.replacedKeys[position]`. */
export function pastKey(entry: CommitRecord, position: number): string {
  return keyOf(PAST, revisionOf(entry.parent), String(position));
}

/** Yields the commits between two revisions that are still in the log. */
export async function* commitsBetween(
  database: Database,
  from: bigint,
  to: bigint,
): AsyncGenerator<CommitRecord, void> {
  for await (const keys of scanDatabase(database, { from: keyOf(LOG, from), to: keyOf(LOG, to) })) {
    for (const value of (await database.get(keys)).values) if (value) yield fromBinary(CommitRecordSchema, value);
  }
}

export async function commitAfter(database: Database, revision: bigint): Promise<CommitRecord | undefined> {
  return (await commitsBetween(database, revision, revision + 1n).next()).value ?? undefined;
}
