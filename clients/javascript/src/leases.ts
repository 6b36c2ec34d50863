// Leases, and the timers that keep them alive.
//
// A lease is considered lost as soon as it may have expired. The client measures the TTL from just before it sent the last
// acknowledged request, and the store from when that request arrived, so the client stops relying on the lease before it expires.

import type { Connection } from './backend.js';
import { LockLost, NotFound, unlessMissing } from './errors.js';
import { Lease as Service } from './generated/meshstore/v1/lease_pb.js';
import { between } from './input.js';
import { Scope } from './scope.js';
import type { Abortable } from './types.js';
import { LONGEST_TIMER_MS, onAbort } from './waiting.js';

const { method } = Service;

export const leaseTtlMs = between(1_000, 30 * 86_400_000);

/** Returns the milliseconds since it was started. */
type Stopwatch = () => number;

/**
 * A lease that is kept alive until it is released. Values that are written with it are deleted when it ends.
 *
 * A timer renews it after a third of its TTL.
 */
export class Lease {
  readonly id: bigint;
  readonly ttlMs: number;
  /** Omits the signal and fence of the caller that requested the lease; they must not block renewal or release. */
  readonly #scope: Scope;
  readonly #ended = new AbortController();
  #sinceRenewalMs: Stopwatch;
  #renewalTimer: ReturnType<typeof setTimeout> | undefined;
  #expiryTimer: ReturnType<typeof setTimeout> | undefined;

  private constructor(connection: Connection, id: bigint, ttlMs: number, sinceRequestMs: Stopwatch) {
    this.id = id;
    this.ttlMs = ttlMs;
    this.#scope = new Scope(connection);
    this.#sinceRenewalMs = sinceRequestMs;
    this.#renewIn(ttlMs / 3 - sinceRequestMs());
    this.#watchExpiry();
    const stopListening = onAbort([connection.closing], () => void this.releaseQuietly());
    onAbort([this.signal], stopListening);
  }

  /** @internal */
  static async grant(scope: Scope, ttlMs: number): Promise<Lease> {
    scope.connection.need('locks');
    const sinceRequestMs = stopwatch();
    const { id } = await scope.call(method.grant, { ttlMs: BigInt(leaseTtlMs(ttlMs, 'ttlMs')) });
    return scope.result(new Lease(scope.connection, id, ttlMs, sinceRequestMs));
  }

  /** Whether the lease may have expired, or was released. Once true, it stays true. */
  get lost(): boolean {
    if (this.#sinceRenewalMs() >= this.ttlMs - 1) this.#end('was not renewed in time');
    return this.signal.aborted;
  }

  /** Aborted with `LockLost` when the lease is lost or released. Pass it to the work that depends on the lease. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** Revokes the lease, and deletes its values. It is not an error if it has ended already. */
  async release(options: Abortable = {}): Promise<void> {
    const scope = this.#scope.until(options);
    this.#end('was released');
    if (!scope.connection.isClosed) await unlessMissing(scope.call(method.revoke, { id: this.id }));
  }

  /** @internal A lease that cannot be released expires, so the error can be ignored. */
  releaseQuietly(): Promise<void> {
    return this.release().catch(() => undefined);
  }

  async #renew(): Promise<void> {
    const sinceRequestMs = stopwatch();
    try {
      await this.#scope.until({ signal: this.signal }).call(method.keepAlive, { ids: [this.id] });
      if (!this.lost) this.#sinceRenewalMs = sinceRequestMs;
      this.#renewIn(this.ttlMs / 3 - sinceRequestMs());
    } catch (error) {
      if (error instanceof NotFound) this.#end('has expired or was revoked');
      else this.#renewIn(this.ttlMs / 10);
    }
  }

  #renewIn(ms: number): void {
    if (!this.lost) this.#renewalTimer = backgroundTimer(() => void this.#renew(), ms);
  }

  #watchExpiry(): void {
    if (!this.lost) this.#expiryTimer = backgroundTimer(() => this.#watchExpiry(), this.ttlMs - this.#sinceRenewalMs());
  }

  #end(reason: string): void {
    clearTimeout(this.#renewalTimer);
    clearTimeout(this.#expiryTimer);
    this.#ended.abort(new LockLost(`the lease ${this.id} ${reason}`, { lease: String(this.id) }));
  }
}

/** Reads both clocks: the monotonic one stops while the machine sleeps, and the wall clock may be set back. */
function stopwatch(): Stopwatch {
  const monotonicMs = performance.now();
  const wallMs = Date.now();
  return () => Math.max(performance.now() - monotonicMs, Date.now() - wallMs);
}

/** A timer that does not keep Node.js running. */
function backgroundTimer(callback: () => void, ms: number): ReturnType<typeof setTimeout> {
  const timer = setTimeout(callback, Math.min(Math.max(ms, 0), LONGEST_TIMER_MS));
  timer.unref?.();
  return timer;
}
