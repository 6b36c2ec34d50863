// Distributed locks with fencing tokens.
//
// Each holder and each waiter has a lease of its own. Ending the lease releases the lock or leaves its queue, so a caller that
// stops waiting leaves nothing behind, even if its last request is still in flight.

import { create } from '@bufbuild/protobuf';

import type { Connection } from './backend.js';
import { DeadlineExceeded, NotFound, OutcomeUnknown, Unavailable } from './errors.js';
import { FenceSchema } from './generated/meshstore/v1/common_pb.js';
import { Lock as Service } from './generated/meshstore/v1/lease_pb.js';
import { between, bytes, callback, members, nonEmptyText } from './input.js';
import { Lease, leaseTtlMs } from './leases.js';
import { date } from './results.js';
import type { Scope } from './scope.js';
import type { Storage } from './storage.js';
import type { Abortable } from './types.js';
import { abortable, backoffMs, LONGEST_TIMER_MS, sleep } from './waiting.js';

const { method } = Service;

export interface LockOptions {
  /** If the holder dies, the lock is released after this time. Minimum: 1,000; default: 10,000. */
  ttlMs?: number;
  /**
   * A value that others can read with `holder`, such as the address of an elected leader. A string is stored in UTF-8.
   */
  value?: Uint8Array | string;
}

export interface AcquireOptions extends Abortable {
  /** Throws `DeadlineExceeded` after this time. Default: waits indefinitely. */
  waitMs?: number;
}

/** A lock that you hold. */
export interface HeldLock extends Lease {
  /** The fencing token, which is greater than those of all earlier holders. */
  readonly token: bigint;
  /**
   * The store, whose writes fail with `LockLost` once the lock is no longer yours. Make the protected writes through it.
   *
   * If you take a second lock through it, the writes of that inner lock are fenced only by the inner lock.
   */
  readonly storage: Storage;
}

export interface Holder {
  token: bigint;
  lease: bigint;
  principal: string;
  value: Uint8Array;
  since: Date;
}

/** The tail of the local waiter queue, per store and lock name. */
const LAST_WAITERS = new WeakMap<Connection, Map<string, Promise<unknown>>>();

/**
 * A lock. It does not need to be created first, and is not reentrant.
 *
 * Waiters that share a store join the queue one at a time, so the waiters of other stores may be served between them.
 */
export class Lock {
  readonly name: string;
  readonly #scope: Scope;
  readonly #ttlMs: number;
  readonly #value: Uint8Array | undefined;
  readonly #storageIn: (scope: Scope) => Storage;

  /** @internal */
  constructor(scope: Scope, name: string, options: LockOptions, storageIn: (scope: Scope) => Storage) {
    scope.connection.need('locks');
    const { ttlMs = 10_000, value } = members(options, { ttlMs: leaseTtlMs, value: bytes });
    this.name = nonEmptyText(name, 'lock');
    this.#scope = scope;
    this.#ttlMs = ttlMs;
    this.#value = value;
    this.#storageIn = storageIn;
  }

  /** Waits for the lock, runs `body`, and releases the lock. Returns what `body` returned. */
  async run<R>(body: (held: HeldLock) => R | Promise<R>, options: AcquireOptions = {}): Promise<R> {
    callback(body, 'body');
    const held = await this.acquire(options);
    try {
      return await body(held);
    } finally {
      await held.releaseQuietly();
    }
  }

  /** Waits for the lock, even while the cluster cannot be reached. */
  async acquire(options: AcquireOptions = {}): Promise<HeldLock> {
    const { scope, waitMs } = this.#scope.forCall(options, { waitMs: between(1, LONGEST_TIMER_MS) });
    const timeout = new AbortController();
    const giveUp = (): void => {
      const details = { waiting_for: `the lock ${this.name}`, may_have_applied: 'false', cause: 'LOCK_HELD' } as const;
      timeout.abort(
        new DeadlineExceeded(`deadline of ${waitMs} ms passed, waiting for the lock ${this.name}`, details),
      );
    };
    const timer = waitMs === undefined ? undefined : setTimeout(giveUp, waitMs);
    try {
      return await this.#waitInTurn(
        scope.with({ signals: [...scope.signals, timeout.signal, scope.connection.closing] }),
      );
    } finally {
      clearTimeout(timer);
    }
  }

  /** Acquires the lock if it is free and has no waiters. */
  async tryAcquire(options: Abortable = {}): Promise<HeldLock | undefined> {
    return this.#request(this.#scope.until(options), { onlyIfFree: true });
  }

  /** Who holds the lock; `undefined` if it is free. */
  async holder(options: Abortable = {}): Promise<Holder | undefined> {
    const { holder } = await this.#scope.until(options).call(method.show, { name: this.name });
    if (!holder) return undefined;
    const { token, lease, principal, value, sinceMs } = holder;
    return this.#scope.result({ token, lease, principal, value: new Uint8Array(value), since: date(sinceMs) });
  }

  /**
   * Only one waiter per store contacts the cluster at a time. More would exhaust a browser's connections and starve the holder.
   */
  #waitInTurn(scope: Scope): Promise<HeldLock> {
    const lastWaiters = LAST_WAITERS.get(scope.connection) ?? new Map<string, Promise<unknown>>();
    LAST_WAITERS.set(scope.connection, lastWaiters);
    const previous = lastWaiters.get(this.name);
    const acquiring = abortable(scope.signals, async () => previous).then(() => this.#wait(scope));
    const done: Promise<unknown> = Promise.allSettled([previous, acquiring]).then(
      () => lastWaiters.get(this.name) === done && lastWaiters.delete(this.name),
    );
    lastWaiters.set(this.name, done);
    return acquiring;
  }

  async #wait(scope: Scope): Promise<HeldLock> {
    for (let failures = 0; ; failures += 1) {
      try {
        const held = await this.#request(scope, { onlyIfFree: false });
        if (held) return held;
      } catch (error) {
        // `NotFound` means that the lease has expired, and with it the position in the queue.
        if (![NotFound, Unavailable, DeadlineExceeded, OutcomeUnknown].some((kind) => error instanceof kind))
          throw error;
      }
      await sleep(backoffMs(failures), scope.signals);
    }
  }

  /** Requests the lock under a new lease, and keeps waiting as long as that lease is alive. */
  async #request(scope: Scope, { onlyIfFree }: { onlyIfFree: boolean }): Promise<HeldLock | undefined> {
    const lease = await Lease.grant(scope, this.#ttlMs);
    const request = { name: this.name, lease: lease.id, value: this.#value, onlyIfFree };
    let held: HeldLock | undefined;
    try {
      for (;;) {
        const { token } = await scope.call(method.acquire, request);
        if (token > 0n && !lease.lost) held = this.#held(lease, token);
        if (held || lease.lost || onlyIfFree) return held;
      }
    } finally {
      if (!held) void lease.releaseQuietly();
    }
  }

  #held(lease: Lease, token: bigint): HeldLock {
    const storage = this.#storageIn(this.#scope.with({ fence: create(FenceSchema, { lock: this.name, token }) }));
    // The store is not enumerable, so that it stays out of logs and JSON.
    return Object.defineProperties(lease, {
      token: { value: token, enumerable: true },
      storage: { value: storage },
    }) as HeldLock;
  }
}
