// Tracks the writes of open transactions, to prevent a partial commit after one of the writes has failed.
//
// This must happen in the client: the store never sees a value that is not valid JSON, and does not know whether the
// caller gave up on a call. Tracking sits above the backends, so it applies to all of them.

import { AlreadyExists, ConditionFailed, NotFound, refused, type Refused } from './errors.js';

/** The maximum lifetime of a transaction. Older records belong to abandoned transactions. */
const RETENTION_MS = 300_000;

/** The outcome of a transaction's writes. */
export interface Outcome {
  /** The first write that failed. */
  failure?: { error: unknown };
  /** Whether a write threw because a condition did not hold. */
  hasUnmetCondition: boolean;
}

interface TransactionWrites extends Outcome {
  sinceMs: number;
  pending: Set<Promise<unknown>>;
}

export class WriteTracker {
  /** Keyed by transaction id, oldest first. */
  readonly #transactions = new Map<string, TransactionWrites>();

  /**
   * Runs a write of the throwing API. An unmet condition does not count as a failure: the caller has to catch it, and
   * may act on it within the transaction, as in "insert, or else update".
   */
  trackThrowing<R>(transactionId: string | undefined, write: () => Promise<R>): Promise<R> {
    return this.#track(transactionId, write, isUnmetCondition);
  }

  /**
   * Runs a write for which every error counts as a failure, as in the `{ success }` API, where errors are easy to
   * overlook.
   */
  trackStrictly<R>(transactionId: string | undefined, write: () => Promise<R>): Promise<R> {
    return this.#track(transactionId, write, () => false);
  }

  /** Waits for the writes that are in flight. */
  async outcome(transactionId: string): Promise<Outcome> {
    const tracked = this.#transactions.get(transactionId);
    while (tracked?.pending.size) await Promise.allSettled(tracked.pending);
    return tracked ?? { hasUnmetCondition: false };
  }

  forget(transactionId: string): void {
    this.#transactions.delete(transactionId);
  }

  async #track<R>(id: string | undefined, write: () => Promise<R>, isHandled: (error: unknown) => boolean): Promise<R> {
    if (id === undefined) return write();
    const tracked = this.#trackedOf(id);
    const writing = write();
    tracked.pending.add(writing);
    try {
      return await writing;
    } catch (error) {
      if (isHandled(error)) tracked.hasUnmetCondition = true;
      else tracked.failure ??= { error };
      throw error;
    } finally {
      tracked.pending.delete(writing);
    }
  }

  #trackedOf(id: string): TransactionWrites {
    const nowMs = performance.now();
    for (const [oldest, { sinceMs }] of this.#transactions) {
      if (nowMs - sinceMs < RETENTION_MS) break;
      this.forget(oldest);
    }
    const tracked = this.#transactions.get(id) ?? { sinceMs: nowMs, pending: new Set(), hasUnmetCondition: false };
    this.#transactions.set(id, tracked);
    return tracked;
  }
}

/** The error of a transaction in which a write has failed. */
export function notCommitted(failure: unknown): Refused {
  const reason = failure instanceof Error ? failure.message : String(failure);
  return refused(`the transaction was not committed, because one of its writes has failed: ${reason}`);
}

export function isUnmetCondition(error: unknown): boolean {
  return error instanceof AlreadyExists || error instanceof ConditionFailed || error instanceof NotFound;
}
