// Decides when an attempt has waited long enough to be sent again.
//
// A plain timeout also fires if this process was too busy to read the response, or if the request is still queued behind others.
// Sending it again makes both worse. So time counts in ticks, of which a busy process has fewer; and the count starts again while
// the node is responding to requests that are as old as this one.

const TICK_MS = 250;

/** The attempts that wait for one node. */
export class Patience {
  /**
   * For each attempt: the number of the last one that was sent along with it, and how long all of those have gone without a
   * response.
   */
  readonly #waiting = new Map<AbortController, { lastPeer: number; silentMs: number; limitMs: number }>();
  #sent = 0;
  /** The lowest number of the attempts that got a response since the last tick. */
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
