// Decides when an attempt has timed out and should be retried.
//
// A plain timeout also fires if this process was too busy to read the response, or if the request is still queued
// behind others. Retrying makes both worse. So time is counted in timer ticks, of which a busy process gets fewer, and
// the count restarts whenever the node responds to a request that was sent before this one's first tick.

const TICK_MS = 250;

/** Tracks the in-flight attempts to one node. */
export class Patience {
  /**
   * For each attempt: the sequence number of the last attempt sent before its first tick, and how long the node has not
   * responded to any attempt up to that one.
   */
  readonly #waiting = new Map<AbortController, { lastPeer: number; silentMs: number; limitMs: number }>();
  #sent = 0;
  /** The lowest sequence number among the attempts that got a response since the last tick. */
  #oldestResponded = Infinity;
  #ticker: ReturnType<typeof setInterval> | undefined;

  /** Makes an attempt, and aborts `attempt` once the node has been silent for `limitMs`. */
  async watch<R>(attempt: AbortController, limitMs: number, send: () => Promise<R>): Promise<R> {
    const number = ++this.#sent;
    this.#waiting.set(attempt, { lastPeer: Infinity, silentMs: 0, limitMs });
    this.#ticker ??= this.#startTicker();
    try {
      return await send();
    } finally {
      if (!attempt.signal.aborted) this.#oldestResponded = Math.min(this.#oldestResponded, number);
      this.#waiting.delete(attempt);
      if (this.#waiting.size === 0) {
        clearInterval(this.#ticker);
        this.#ticker = undefined;
      }
    }
  }

  #startTicker(): ReturnType<typeof setInterval> {
    let lastAt = performance.now();
    return setInterval(() => {
      const now = performance.now();
      // A hidden page has few ticks because the browser slows its timers, not because it is busy.
      this.#tick(globalThis.document?.hidden ? now - lastAt : TICK_MS);
      lastAt = now;
    }, TICK_MS);
  }

  #tick(elapsedMs: number): void {
    for (const [attempt, wait] of this.#waiting) {
      wait.lastPeer = Math.min(wait.lastPeer, this.#sent);
      wait.silentMs = this.#oldestResponded <= wait.lastPeer ? 0 : wait.silentMs + elapsedMs;
      if (wait.silentMs >= wait.limitMs) attempt.abort(new Error(`no answer for ${wait.limitMs} ms`));
    }
    this.#oldestResponded = Infinity;
  }
}
