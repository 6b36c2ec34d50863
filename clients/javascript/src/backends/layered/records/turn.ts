// Commit fairness between processes. In a plain race, the process with the lowest latency would always win. So a loser
// claims the next turn, and the process that has waited longest gets it. This is only a hint: the compare-and-swap
// alone serialises commits.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';

import { TurnRecordSchema } from '../../../generated/layered/records_pb.js';
import { randomId, type Commit, type Database } from '../database.js';
import { TURN } from './layout.js';
import type { Workspace } from './snapshot.js';

/** How long a turn lasts, in case its holder has crashed. It doubles whenever the holder needs longer. */
const FIRST_TURN_MS = 500n;

/** One commit's claim to the turn, across all its attempts. */
export class Turn {
  readonly #database: Database;
  readonly #writer = randomId();
  #waitingSinceMs: bigint | undefined;
  #lengthMs = FIRST_TURN_MS;
  #isHeld = false;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Whether to make an attempt now. From the second attempt on, this takes the turn. */
  async admits({ draft, nowMs }: Workspace): Promise<boolean> {
    const isFirstAttempt = this.#waitingSinceMs === undefined;
    const waitingSinceMs = (this.#waitingSinceMs ??= nowMs);
    const [stored] = await draft.get([TURN]);
    const present = fromBinary(TurnRecordSchema, stored ?? new Uint8Array());
    this.#isHeld = present.writer === this.#writer;
    if (present.untilMs > nowMs && present.waitingSinceMs <= waitingSinceMs) return this.#isHeld;
    if (isFirstAttempt) return true;
    if (this.#isHeld) this.#lengthMs *= 2n;
    const turn = create(TurnRecordSchema, { writer: this.#writer, waitingSinceMs, untilMs: nowMs + this.#lengthMs });
    await this.#database.write(new Map([[TURN, toBinary(TurnRecordSchema, turn)]]));
    this.#isHeld = true;
    return true;
  }

  /** Returns the commit, extended to release the turn if it is held. */
  endingWith(commit: Commit): Commit {
    return this.#isHeld ? { ...commit, changes: new Map(commit.changes).set(TURN, undefined) } : commit;
  }

  /** Ends the turn without a commit. */
  async end(): Promise<void> {
    if (this.#isHeld) await this.#database.write(new Map([[TURN, undefined]]));
  }
}
