// Handles one message: runs the handler, keeps the claim alive meanwhile, and settles the message accordingly.

import { isFull, isRetryable, unlessMissing } from '../errors.js';
import { bytes, kindOf } from '../input.js';
import type { Delivery } from '../mailbox.js';
import { ERROR_HEADER } from '../request-reply.js';
import { abortable, sleep, type Signals } from '../waiting.js';
import { warn } from '../warn.js';
import type { Handler, RunSettings, Undeliverable } from './options.js';
import type { Source } from './runner.js';

/** After an error, a run pauses for one to two times this long. */
const PAUSE_MS = 500;
/** The cap on the exponential backoff between retries. */
const MAX_RETRY_DELAY_MS = 60_000;
/** The maximum length of a dead letter's reason that the store accepts. */
const REASON_BYTES = 255;

/** The state shared by all `Handling`s of a run. */
export interface Worker {
  source: Source;
  handler: Handler;
  settings: RunSettings;
  /** When any of these aborts, the run stops waiting for the handler and releases its message. */
  interrupts: Signals;
  /** When any of these aborts, calls to the store are no longer retried. */
  ends: Signals;
}

/** The outcome of waiting for a handler. */
type Verdict = { kind: 'handled' | 'interrupted' } | { kind: 'failed'; reason: string };

export class Handling {
  readonly #worker: Worker;
  readonly #delivery: Delivery;
  /** The handler's promise, while the handler is running. */
  #call: Promise<unknown> | undefined;

  constructor(worker: Worker, delivery: Delivery) {
    this.#worker = worker;
    this.#delivery = delivery;
  }

  get isHandlerRunning(): boolean {
    return this.#call !== undefined;
  }

  async handlerEnded(): Promise<void> {
    await Promise.allSettled([this.#call]);
  }

  /** Resolves when the message is settled, or is left to be delivered again. Never rejects. */
  async run(): Promise<void> {
    const done = new AbortController();
    // A handler is not aborted for a lost claim.
    this.#keepClaim([done.signal, ...this.#worker.ends]).catch(() => undefined);
    try {
      await this.#settle(await this.#runHandler());
    } catch (error) {
      warn(
        `mailbox ${this.#worker.source.name}: the message ${this.#delivery.message.id} may be delivered again`,
        error,
      );
    } finally {
      done.abort();
    }
  }

  async #runHandler(): Promise<Verdict> {
    const { source, settings, interrupts } = this.#worker;
    const { message, deliveryCount } = this.#delivery;
    const timeout = new AbortController();
    const timer = setTimeout(() => {
      timeout.abort(new DOMException(`it took longer than ${settings.handlerTimeoutMs} ms`, 'TimeoutError'));
    }, settings.handlerTimeoutMs);
    try {
      await abortable([timeout.signal, ...interrupts], (signal) => {
        this.#call = this.#callHandler(signal).finally(() => (this.#call = undefined));
        return this.#call;
      });
      return { kind: 'handled' };
    } catch (error) {
      if (interrupts.some(({ aborted }) => aborted)) return { kind: 'interrupted' };
      warn(
        `mailbox ${source.name}: the handler has failed on delivery ${deliveryCount} of the message ${message.id}`,
        error,
      );
      return { kind: 'failed', reason: shorten(reasonOf(error)) };
    } finally {
      clearTimeout(timer);
    }
  }

  async #callHandler(signal: AbortSignal): Promise<unknown> {
    const { handler, settings } = this.#worker;
    // Yield so that the run registers the whole batch first; a handler that closes the store then strands no message.
    await Promise.resolve();
    signal.throwIfAborted();
    const notice = noticeOf(this.#delivery);
    if (notice) return settings.onUndeliverable(notice);
    const result = await handler(this.#delivery, { signal });
    signal.throwIfAborted();
    return this.#replyWith(result);
  }

  /** Sends what the handler of a request has returned as the reply, unless the handler has settled the request. */
  async #replyWith(result: unknown): Promise<void> {
    const delivery = this.#delivery;
    if (result === undefined || result === null || !delivery.isRequest || (await delivery.isSettled())) return;
    await delivery.reply(bytes(result, "the handler's result"));
  }

  /** Settles the message, retrying through an outage, during which the claim does not expire. */
  async #settle(verdict: Verdict): Promise<void> {
    while (!(await this.#delivery.isSettled())) {
      try {
        // The claim is also gone if an earlier attempt has succeeded, or a request has timed out.
        await unlessMissing(this.#trySettle(verdict), 'claim');
        return;
      } catch (error) {
        if (!isRetryable(error) || isFull(error)) throw error;
        await pause(this.#worker.ends);
      }
    }
  }

  #trySettle(verdict: Verdict): Promise<unknown> {
    const { source, settings } = this.#worker;
    const delivery = this.#delivery;
    switch (verdict.kind) {
      case 'handled':
        return delivery.isRequest ? delivery.reply('') : delivery.ack();
      case 'interrupted':
        return source.release(delivery);
      case 'failed': {
        const { reason } = verdict;
        // A request is not retried: its sender is waiting, and decides whether to try again.
        if (delivery.isRequest) return delivery.reply('', { headers: { [ERROR_HEADER]: reason } });
        if (delivery.deliveryCount >= settings.maxAttempts) return delivery.reject(reason);
        return delivery.nack({ delayMs: retryDelayMs(settings.retryDelayMs, delivery.deliveryCount), reason });
      }
    }
  }

  /** Extends the claim until it is gone or a signal is aborted, and then throws. */
  async #keepClaim(signals: Signals): Promise<never> {
    const regularMs = this.#delivery.claimMs / 3;
    let intervalMs = regularMs;
    for (;;) {
      await sleep(intervalMs, signals);
      try {
        await abortable(signals, (signal) => this.#delivery.extend({ signal }));
        intervalMs = regularMs;
      } catch (error) {
        if (!isRetryable(error)) throw error;
        intervalMs = regularMs / 10;
      }
    }
  }
}

/** Waits after an error, with jitter, so that many clients do not retry against the store at once. */
export function pause(signals: Signals): Promise<void> {
  return sleep(PAUSE_MS * (1 + Math.random()), signals);
}

/** Describes whatever was thrown. */
export function reasonOf(thrown: unknown): string {
  try {
    return String((thrown instanceof Error && thrown.message) || thrown);
  } catch {
    return kindOf(thrown);
  }
}

/** Truncates a reason to `REASON_BYTES` at a character boundary, and replaces lone surrogates. */
function shorten(reason: string): string {
  const { read } = new TextEncoder().encodeInto(reason, new Uint8Array(REASON_BYTES));
  return reason.slice(0, read).toWellFormed();
}

/** The delay after the handler has failed on this delivery. */
function retryDelayMs(firstMs: number, deliveryCount: number): number {
  // Cap the factor: otherwise it would overflow to `Infinity`, and `0 * Infinity` is `NaN`.
  const factor = Math.min(2 ** (deliveryCount - 1), MAX_RETRY_DELAY_MS);
  return Math.max(Math.min(firstMs * factor, MAX_RETRY_DELAY_MS), firstMs);
}

function noticeOf({ message, envelope: { headers, correlationId } }: Delivery): Undeliverable | undefined {
  const reason = headers['meshstore-undeliverable'];
  const messageId = headers['meshstore-message-id'];
  const destination = headers['meshstore-destination'];
  if (reason === undefined || messageId === undefined || destination === undefined) return undefined;
  return { messageId, destination, ...(correlationId && { correlationId }), reason, node: message.from };
}
