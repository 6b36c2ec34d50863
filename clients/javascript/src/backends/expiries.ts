// The values with a time to live that one watch selects. An embedded store deletes them only when it is next used, and
// tells nobody, so each has a timer.

import type { StorageEntry } from '../generated/meshstore/v1/storage_pb.js';
import { LONGEST_TIMER_MS } from '../waiting.js';

export class Expiries {
  /** The entries are kept because they cannot be read once they have expired. */
  readonly #values = new Map<string, { entry: StorageEntry; timer: ReturnType<typeof setTimeout> }>();
  readonly #due: string[] = [];
  readonly #onDue: () => void;
  #isStopped = false;

  /** `onDue` is called when a key becomes due, unless others are waiting to be taken. */
  constructor(onDue: () => void) {
    this.#onDue = onDue;
  }

  /** Starts the timer of a value, unless `remainingMs` is 0: then it never expires. */
  track(entry: StorageEntry, remainingMs: bigint): void {
    this.forget(entry.key);
    if (remainingMs === 0n || this.#isStopped) return;
    const markDue = (): void => {
      if (this.#due.push(entry.key) === 1) this.#onDue();
    };
    this.#values.set(entry.key, { entry, timer: setTimeout(markDue, Math.min(Number(remainingMs), LONGEST_TIMER_MS)) });
  }

  /** Returns the entry if it was tracked. */
  forget(key: string): StorageEntry | undefined {
    const tracked = this.#values.get(key);
    clearTimeout(tracked?.timer);
    this.#values.delete(key);
    return tracked?.entry;
  }

  /** Takes some keys whose timers have fired, and calls `onDue` again if more are left. They may not have expired yet. */
  takeDue(limit: number): string[] {
    const keys = this.#due.splice(0, limit);
    if (this.#due.length > 0) this.#onDue();
    return keys;
  }

  clear(): void {
    for (const { timer } of this.#values.values()) clearTimeout(timer);
    this.#values.clear();
    this.#due.length = 0;
  }

  stop(): void {
    this.#isStopped = true;
    this.clear();
  }
}
