// Delays and waits that an `AbortSignal` can cancel.

/** The signals of a call: its handle's and its own. Aborting any of them ends the call. */
export type Signals = readonly AbortSignal[];

/** A longer timer would fire at once. */
export const LONGEST_TIMER_MS = 2 ** 31 - 1;

/** All calls share one listener per signal, since Node.js warns of a leak above ten listeners. */
const CALLBACKS = new WeakMap<AbortSignal, Set<(reason: unknown) => void>>();

/** Calls back when the first signal is aborted, or at once if one is already. Returns a function that stops listening. */
export function onAbort(signals: Signals, callback: (reason: unknown) => void): () => void {
  const stopListening = (): void => signals.forEach((signal) => CALLBACKS.get(signal)?.delete(once));
  const once = (reason: unknown): void => {
    stopListening();
    callback(reason);
  };
  const aborted = signals.find((signal) => signal.aborted);
  if (aborted) callback(aborted.reason);
  else for (const signal of signals) callbacksOf(signal).add(once);
  return stopListening;
}

export function throwIfAborted(signals: Signals): void {
  for (const signal of signals) signal.throwIfAborted();
}

/**
 * Starts `work` unless a signal is aborted, and throws the reason as soon as one is. `work` is notified through its own signal.
 */
export function abortable<R>(signals: Signals, work: (signal: AbortSignal) => Promise<R>): Promise<R> {
  return new Promise((resolve, reject) => {
    throwIfAborted(signals);
    const controller = new AbortController();
    const working = work(controller.signal);
    const stopListening = onAbort(signals, (reason) => {
      reject(reason);
      controller.abort(reason);
    });
    working.then(resolve, reject).finally(stopListening);
  });
}

export function sleep(ms: number, signals: Signals = []): Promise<void> {
  return abortable(signals, (signal) => {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      signal.addEventListener('abort', () => clearTimeout(timer));
    });
  });
}

/** Waits until `work` is fulfilled or rejected, for at most `ms`. Returns whether it was. */
export function settlesWithin(work: Promise<unknown>, ms: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms, false);
    const settle = (): void => {
      clearTimeout(timer);
      resolve(true);
    };
    work.then(settle, settle);
  });
}

/**
 * The backoff after this many consecutive failures. It doubles from 20 ms to 1 s, with jitter to spread out competing clients.
 */
export function backoffMs(failures: number): number {
  return Math.min(20 * 2 ** failures, 1_000) * (0.5 + Math.random() / 2);
}

function callbacksOf(signal: AbortSignal): Set<(reason: unknown) => void> {
  const known = CALLBACKS.get(signal);
  if (known) return known;
  const callbacks = new Set<(reason: unknown) => void>();
  CALLBACKS.set(signal, callbacks);
  signal.addEventListener('abort', () => callbacks.forEach((callback) => callback(signal.reason)));
  return callbacks;
}
