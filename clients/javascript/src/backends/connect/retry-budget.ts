/** How many tokens can be saved. */
const MAX_TOKENS = 32;
/** Without tokens, one call may retry after this long, to find out whether the overload is over. */
export const PROBE_INTERVAL_MS = 100;
/** The most of a call's time that is kept for its attempts while it waits for a token. */
export const MAX_RESERVE_MS = 2_000;

/**
 * Keeps retries from multiplying the load of an overloaded store. A call that was refused because of overload needs a
 * token to try again, and each call that succeeds adds one.
 */
export class RetryBudget {
  #tokens = MAX_TOKENS;
  #probeAt = 0;

  recordSuccess(): void {
    this.#tokens = Math.min(this.#tokens + 1, MAX_TOKENS);
  }

  /** Whether a call may retry now. */
  take(): boolean {
    if (this.#tokens === 0 && performance.now() < this.#probeAt) return false;
    this.#tokens = Math.max(this.#tokens - 1, 0);
    this.#probeAt = performance.now() + PROBE_INTERVAL_MS;
    return true;
  }
}
