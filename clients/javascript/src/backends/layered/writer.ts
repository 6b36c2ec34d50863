// Group commit for the writes of this process. The queued writes run on the newest snapshot, each with its own
// revision, and are committed together. If another process has committed meanwhile, they run again.
//
// A commit is sent once, so no write is applied twice. If the response is lost, the undo log reveals the outcome.

import { QuotaExceeded, ViewTooOld } from '../../errors.js';
import { revisionOf, type Commit, type Database } from './database.js';
import { outcomeUnknown, pauseUpTo, RECONNECT_MS, type Deadline } from './deadline.js';
import { ConnectionLost } from './failures.js';
import { LOG_OFFSET, TURN } from './records/layout.js';
import { commitAfter, commitOf } from './records/log.js';
import type { Snapshots, Workspace } from './records/snapshot.js';
import { trimToOffset } from './records/trim.js';
import { Turn } from './records/turn.js';
import { namespaceKeys, Tables, type Footprint, type Work } from './tables.js';

/** No more writes are added to a commit once it has this many keys or bytes. */
const GROUP_KEYS = 256;
const GROUP_BYTES = 1 << 20;
/** The maximum delay before checking again whose turn it is. */
const TURN_PAUSE_MS = 8;

export interface Write<R> {
  /** May run several times. */
  work: Work<R>;
  footprints: Footprint[];
  makesRoom: boolean;
  deadline: Deadline;
}

export interface Written<R> {
  result: R;
  /** The revision that contains the changes. */
  revision: bigint;
}

interface Job extends Write<unknown> {
  resolve(written: Written<unknown>): void;
  reject(error: unknown): void;
}

/** The writes of one commit, after they have run. */
interface Group {
  /** Delivers each job's result. Errors wait for the commit too, since an earlier write in the group may cause them. */
  settlers: Map<Job, () => void>;
  /** The jobs that changed data. */
  changing: Job[];
}

export class Writer {
  readonly #database: Database;
  readonly #snapshots: Snapshots;
  readonly #maxLogBytes: bigint | undefined;
  readonly #queue = new Set<Job>();
  #isRunning = false;
  /** The trim of the undo log that the last commit has started. */
  #trimming: Promise<void> | undefined;

  constructor(database: Database, snapshots: Snapshots, maxLogBytes: bigint | undefined) {
    this.#database = database;
    this.#snapshots = snapshots;
    this.#maxLogBytes = maxLogBytes;
  }

  /** Never settles if the deadline of the write passes first. */
  write<R>(write: Write<R>): Promise<Written<R>> {
    return new Promise((resolve, reject) => {
      this.#queue.add({ ...write, resolve, reject } as Job);
      if (!this.#isRunning) void this.#run();
    });
  }

  /** Resolves when the undo log is no longer being trimmed. */
  async trimmed(): Promise<void> {
    await this.#trimming;
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    let turn = new Turn(this.#database);
    for (let jobs; (jobs = this.#nextJobs()).length > 0;) {
      try {
        if (await this.#attempt(jobs, turn)) turn = new Turn(this.#database);
      } catch (error) {
        if (error instanceof ConnectionLost) await this.#waitForConnection(error);
        else if (!(error instanceof ViewTooOld)) this.#reject(jobs, error);
      }
    }
    this.#isRunning = false;
  }

  #nextJobs(): Job[] {
    const jobs: Job[] = [];
    let keyCount = 0;
    for (const job of this.#queue) {
      if (job.deadline.isOver) {
        this.#queue.delete(job);
        continue;
      }
      jobs.push(job);
      for (const { keys } of job.footprints) keyCount += keys?.length || 1;
      if (keyCount >= GROUP_KEYS) break;
    }
    return jobs;
  }

  /** Returns whether any jobs were completed. */
  async #attempt(jobs: Job[], turn: Turn): Promise<boolean> {
    // Writes must not outrun the trim.
    await this.#trimming;
    const namespaces = namespaceKeys(jobs.flatMap((job) => job.footprints));
    const workspace = await this.#snapshots.newest([TURN, LOG_OFFSET, ...namespaces]);
    if (!(await turn.admits(workspace))) {
      await pauseUpTo(TURN_PAUSE_MS);
      return false;
    }
    const { settlers, changing } = await runGroup(workspace, jobs);
    if (changing.length === 0) await turn.end();
    else if (!(await this.#commit(workspace, changing, turn))) return false;
    for (const [job, settle] of settlers) {
      this.#queue.delete(job);
      settle();
    }
    return true;
  }

  /** Returns whether the commit was applied. */
  async #commit({ snapshot, draft, nowMs }: Workspace, jobs: Job[], turn: Turn): Promise<boolean> {
    const revision = snapshot.revision + BigInt(jobs.length);
    const makesRoom = jobs.every((job) => job.makesRoom);
    const maxLogBytes = this.#maxLogBytes;
    const commit = await commitOf(draft, { parent: snapshot.head, revision, nowMs, makesRoom, maxLogBytes });
    // A caller whose deadline has passed was told that nothing was written.
    if (snapshot.isOutdated || jobs.some(({ deadline }) => deadline.isOver)) return false;
    for (const { deadline } of jobs) deadline.mayHaveApplied = true;
    const isMade = await this.#database.commit(turn.endingWith(commit)).catch(async (error: unknown) => {
      if (error instanceof ConnectionLost) {
        await this.#waitForConnection(error);
        return this.#learnOutcome(commit, jobs);
      }
      const mayRetryDeletions = error instanceof QuotaExceeded && !makesRoom;
      this.#reject(mayRetryDeletions ? jobs.filter((job) => !job.makesRoom) : jobs, error);
      return false;
    });
    for (const { deadline } of jobs) deadline.mayHaveApplied = isMade;
    if (isMade && commit.trimOffset !== undefined) {
      // If this trim fails, the next one catches up.
      this.#trimming = trimToOffset(this.#database, commit.trimOffset).catch(() => undefined);
    }
    return isMade;
  }

  /**
   * Determines whether a commit whose response was lost was applied. If that cannot be determined, its jobs fail and
   * are not retried.
   */
  async #learnOutcome(commit: Commit, jobs: Job[]): Promise<boolean> {
    while (jobs.some(({ deadline }) => !deadline.isOver)) {
      try {
        const { snapshot, draft, nowMs } = await this.#snapshots.newest();
        if (snapshot.head === commit.parent) {
          // The commit may still be in flight. An empty commit on the same parent ensures that it can no longer succeed.
          const options = { parent: commit.parent, revision: snapshot.revision + 1n, nowMs, makesRoom: true };
          await this.#database.commit(await commitOf(draft, options));
          continue;
        }
        const winner = await commitAfter(this.#database, revisionOf(commit.parent));
        if (winner) return winner.head === commit.head;
        break;
      } catch (error) {
        if (!(error instanceof ConnectionLost)) break;
        await this.#waitForConnection(error);
      }
    }
    this.#reject(jobs, outcomeUnknown(`the answer of ${this.#database.name} was lost`));
    return false;
  }

  async #waitForConnection(failure: ConnectionLost): Promise<void> {
    for (const { deadline } of this.#queue) deadline.failure = failure;
    await pauseUpTo(RECONNECT_MS);
  }

  #reject(jobs: Job[], error: unknown): void {
    for (const job of jobs) {
      this.#queue.delete(job);
      job.reject(error);
    }
  }
}

/** Runs jobs sequentially on the draft, as many as fit into a commit. */
async function runGroup(workspace: Workspace, jobs: Job[]): Promise<Group> {
  const group: Group = { settlers: new Map(), changing: [] };
  const newestRevision = (): bigint => workspace.snapshot.revision + BigInt(group.changing.length);
  for (const job of jobs) {
    const context = { ...workspace, revision: newestRevision() + 1n, deadline: job.deadline };
    if (job === jobs[0]) await new Tables(context).prefetch(jobs.flatMap(({ footprints }) => footprints));
    try {
      const { result, hasChanged } = await Tables.run(context, job.work);
      if (hasChanged) group.changing.push(job);
      const revision = newestRevision();
      group.settlers.set(job, () => job.resolve({ result, revision }));
    } catch (error) {
      if (error instanceof ConnectionLost || error instanceof ViewTooOld) throw error;
      group.settlers.set(job, () => job.reject(error));
    }
    if (workspace.draft.bytes >= GROUP_BYTES) break;
  }
  return group;
}
