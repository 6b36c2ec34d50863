// A client session, for deduplication: a write is executed exactly once, however often it is retried.
//
// Each write has a sequence number, which it keeps for all its attempts. The store remembers the outcomes from the lowest
// outstanding number up, but only 1,024 of them; so a write waits while it is too far ahead of the oldest one.

import { create } from '@bufbuild/protobuf';

import { AttemptSchema, type Attempt } from '../../generated/meshstore/v1/common_pb.js';

const WINDOW = 1_000;

export class Session {
  readonly id: bigint;
  /** The sequence numbers of outstanding writes. Insertion order keeps them ascending. */
  readonly #pending = new Set<number>();
  readonly #waiting = new Map<number, () => void>();
  #next = 1;

  constructor(id: bigint) {
    this.id = id;
  }

  /** Runs a write under the next sequence number. `write` calls `nextAttempt` for each request that it sends. */
  async run<R>(write: (nextAttempt: () => Attempt) => Promise<R>): Promise<R> {
    const sequence = this.#next++;
    this.#pending.add(sequence);
    let attempts = 0;
    try {
      // The writes that this one waits for have earlier deadlines, so the wait needs none of its own.
      if (sequence >= this.#lowest + WINDOW) await new Promise<void>((resume) => this.#waiting.set(sequence, resume));
      return await write(() =>
        create(AttemptSchema, {
          session: this.id,
          sequence: BigInt(sequence),
          answeredBelow: BigInt(this.#lowest),
          attempt: ++attempts,
        }),
      );
    } finally {
      this.#pending.delete(sequence);
      this.#resumeWaiting();
    }
  }

  get #lowest(): number {
    return this.#pending.values().next().value ?? this.#next;
  }

  #resumeWaiting(): void {
    for (const [sequence, resume] of this.#waiting) {
      if (sequence >= this.#lowest + WINDOW) return;
      this.#waiting.delete(sequence);
      resume();
    }
  }
}
