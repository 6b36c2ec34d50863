// The deadline of a call, and the error that is reported when it expires.

import { DeadlineExceeded, OutcomeUnknown, type MeshstoreError } from '../../errors.js';
import { ConnectionLost } from './failures.js';

/** The maximum delay before reconnecting. */
export const RECONNECT_MS = 200;

export class Deadline {
  /** Whether a commit with the call's changes was sent, and its outcome is not known yet. */
  mayHaveApplied = false;
  /** Why the last attempt has failed. */
  failure: ConnectionLost | undefined;
  #error: MeshstoreError | undefined;

  /** Runs `work`, and stops waiting for it after `deadlineMs` or when the signal aborts. */
  static run<R>(deadlineMs: number, work: (deadline: Deadline) => Promise<R>, signal?: AbortSignal): Promise<R> {
    const deadline = new Deadline();
    let expire: () => void;
    let timer: ReturnType<typeof setTimeout>;
    return new Promise<R>((resolve, reject) => {
      expire = () => reject(deadline.#expire(deadlineMs));
      timer = setTimeout(expire, deadlineMs);
      signal?.addEventListener('abort', expire);
      work(deadline).then(resolve, reject);
    }).finally(() => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', expire);
    });
  }

  get isOver(): boolean {
    return this.#error !== undefined;
  }

  /** Aborts work whose caller has stopped waiting. */
  check(): void {
    if (this.#error) throw new DeadlineExceeded(this.#error.message);
  }

  /** Retries a read until the database responds. */
  async retry<R>(read: () => Promise<R>): Promise<R> {
    for (;;) {
      this.check();
      try {
        return await read();
      } catch (error) {
        if (!(error instanceof ConnectionLost)) throw error;
        this.failure = error;
        await pauseUpTo(RECONNECT_MS);
      }
    }
  }

  #expire(deadlineMs: number): MeshstoreError {
    const late = `no response within ${deadlineMs} ms`;
    this.#error = this.mayHaveApplied
      ? outcomeUnknown(this.failure?.message ?? late)
      : (this.failure ?? new DeadlineExceeded(`${late}; nothing was written`, { may_have_applied: 'false' }));
    return this.#error;
  }
}

export function outcomeUnknown(reason: string): OutcomeUnknown {
  return new OutcomeUnknown(`the write may have been made, so read the data before you repeat it: ${reason}`);
}

/** Jitter keeps processes from acting in lockstep. */
export function pauseUpTo(longestMs: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, Math.random() * longestMs));
}
