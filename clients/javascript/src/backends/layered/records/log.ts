// The undo log. Each commit stores which records it changes and what they held, so that others can keep reading the revision
// before it, and so that a process which has lost the response can learn whether its commit was applied.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';

import { CommitRecordSchema, type CommitRecord } from '../../../generated/layered/records_pb.js';
import { newHead, revisionOf, type Commit, type Database, type Head } from '../database.js';
import type { Draft } from './draft.js';
import { keyOf, LOG, PAST } from './layout.js';
import { scanDatabase } from './view.js';

/** How long an entry is kept without a hold. */
export const RETENTION_MS = 60_000n;

interface CommitOptions {
  parent: Head;
  revision: bigint;
  nowMs: bigint;
  makesRoom: boolean;
}

/** The commit of a draft, with its entry in the log. */
export async function commitOf(draft: Draft, { parent, revision, nowMs, makesRoom }: CommitOptions): Promise<Commit> {
  const entry = create(CommitRecordSchema, { parent, head: newHead(revision), timeMs: nowMs });
  const changes = new Map(draft.changes);
  for (const [key, original] of await draft.originals([...changes.keys()])) {
    if (original) changes.set(pastKey(entry, entry.replacedKeys.length), original);
    (original ? entry.replacedKeys : entry.createdKeys).push(key);
  }
  changes.set(keyOf(LOG, revisionOf(parent), nowMs), toBinary(CommitRecordSchema, entry));
  return { parent, head: entry.head, changes, makesRoom };
}

/** Where the former value of `entry.replacedKeys[position]` is. */
export function pastKey(entry: CommitRecord, position: number): string {
  return keyOf(PAST, revisionOf(entry.parent), String(position));
}

/** The commits that lead from one revision to another, as far as they are still kept. */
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
