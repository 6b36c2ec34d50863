// Handles one message: runs the handler, keeps the claim alive meanwhile, and settles the message accordingly.
//
// A handler that ends quickly and well needs no timer, no signal and no call: it leaves its acknowledgement with the consumer.
// The runner has any other supervised.

import type { Consumer } from '../consumer.js';
import { isConflict, isFull, isRetryable, unlessMissing } from '../errors.js';
import { bytes, kindOf } from '../input.js';
import type { Delivery } from '../mailbox.js';
import type { Receiver } from '../receiver.js';
import { ERROR_HEADER } from '../request-reply.js';
import { abortable, onAbort, sleep, type Signals } from '../waiting.js';
import { warn } from '../warn.js';
import type { Handler, HandlerContext, RunSettings, Undeliverable } from './options.js';

/** After an error, a run pauses for one to two times this long. */
const PAUSE_MS = 500;
/** The cap on the exponential backoff between retries. */
const MAX_RETRY_DELAY_MS = 60_000;
/** The maximum length of a dead letter's reason that the store accepts. */
const REASON_BYTES = 255;
/** A handler is repeated at once after this many conflicts, and after a random pause from then on. */
const IMMEDIATE_REPEATS = 2;
const MAX_CONFLICT_PAUSE_MS = 100;

/** The state shared by all `Handling`s of a run. */
export interface Worker {
  receiver: Receiver;
  consumer: Consumer;
  handler: Handler;
  settings: RunSettings;
  /** When any of these aborts, calls to the store are no longer retried. */
  ends: Signals;
}

/** The outcome of waiting for a handler. */
type Verdict = { kind: 'handled' | 'interrupted' } | { kind: 'failed'; reason: string };

export class Handling {
  readonly #worker: Worker;
  readonly #delivery: Delivery;
  readonly #startedAt = performance.now();
  /** `settled` also if the message is left to be delivered again. */
  #stage: 'handling' | 'settling' | 'settled' = 'handling';
  #settling: Promise<void> | undefined;
  /** The source of the handler's signal, created when it is first needed. */
  #cancellation: AbortController | undefined;
  /** Aborted when the message is settled. Only a supervised handling has it. */
  #supervision: AbortController | undefined;
  #timeout: ReturnType<typeof setTimeout> | undefined;

  constructor(worker: Worker, delivery: Delivery) {
    this.#worker = worker;
    this.#delivery = delivery;
  }

  get isSettled(): boolean {
    return this.#stage === 'settled';
  }

  /** Resolves when the handler has ended, which may be long after its timeout, and the message is settled. Never rejects. */
  async run(): Promise<void> {
    for (let conflicts = 0; this.#stage === 'handling'; conflicts += 1) {
      try {
        if (conflicts > IMMEDIATE_REPEATS) await sleep(conflictPauseMs(conflicts), [this.#signal]);
        const result = await this.#callHandler();
        const { progress, isRequest } = this.#delivery;
        if (progress.transaction) await progress.transaction;
        if (isRequest) await this.#replyWith(result);
        this.#conclude({ kind: 'handled' });
      } catch (error) {
        const { hasConflict, isSettled } = this.#delivery.progress;
        if (!(hasConflict || isConflict(error)) || (await isSettled)) this.#fail(error);
      }
    }
    if (this.#settling) await this.#settling;
  }

  /** Starts to extend the claim, and to watch the handler's time. */
  supervise(): void {
    if (this.#supervision || this.isSettled) return;
    const { settings, ends } = this.#worker;
    this.#supervision = new AbortController();
    // A handler is not aborted for a lost claim.
    this.#keepClaim([this.#supervision.signal, ...ends]).catch(() => undefined);
    const leftMs = Math.max(0, this.#startedAt + settings.handlerTimeoutMs - performance.now());
    if (this.#stage === 'handling') this.#timeout = setTimeout(() => this.#timeOut(), leftMs);
  }

  /** Resolves when the message is settled. */
  async settled(): Promise<void> {
    this.supervise();
    const signal = this.#supervision?.signal;
    if (signal) await new Promise((resolve) => onAbort([signal], resolve));
  }

  /** Stops waiting for the handler, and releases the message. */
  interrupt(reason: unknown): void {
    if (this.#stage !== 'handling') return;
    this.#conclude({ kind: 'interrupted' });
    this.#cancel(reason);
  }

  get #signal(): AbortSignal {
    return (this.#cancellation ??= new AbortController()).signal;
  }

  #cancel(reason: unknown): void {
    (this.#cancellation ??= new AbortController()).abort(reason);
  }

  #timeOut(): void {
    const reason = new DOMException(`it took longer than ${this.#worker.settings.handlerTimeoutMs} ms`, 'TimeoutError');
    this.#fail(reason);
    this.#cancel(reason);
  }

  #callHandler(): unknown {
    const { handler, settings } = this.#worker;
    const notice = noticeOf(this.#delivery);
    if (notice) return settings.onUndeliverable(notice);
    this.#delivery.progress.hasConflict = false;
    const signal = (): AbortSignal => this.#signal;
    // A plain object, so that a handler can pass it on as the options of a call.
    const context: HandlerContext = {
      get signal() {
        return signal();
      },
    };
    return handler(this.#delivery, context);
  }

  /** Sends what the handler of a request has returned as the reply, unless the request is settled, or about to be. */
  async #replyWith(result: unknown): Promise<void> {
    if (result === undefined || result === null || (await this.#delivery.progress.isSettled)) return;
    if (this.#stage === 'handling') await this.#delivery.reply(bytes(result, "the handler's result"));
  }

  #fail(error: unknown): void {
    if (this.#stage !== 'handling') return;
    const { message, deliveryCount } = this.#delivery;
    const { mailbox } = this.#worker.receiver;
    warn(`mailbox ${mailbox}: the handler has failed on delivery ${deliveryCount} of the message ${message.id}`, error);
    this.#conclude({ kind: 'failed', reason: shorten(reasonOf(error)) });
  }

  /** Has the message settled. Only the first verdict counts. */
  #conclude(verdict: Verdict): void {
    if (this.#stage !== 'handling') return;
    const { receiver, consumer } = this.#worker;
    const { message, claim, progress, isRequest } = this.#delivery;
    this.#stage = 'settling';
    clearTimeout(this.#timeout);
    if (verdict.kind === 'handled' && !isRequest && !progress.isSettled) {
      consumer.acknowledge(claim);
      return this.#end();
    }
    this.#settling = receiver.connection
      .track(this.#settle(verdict))
      .catch((error) => warn(`mailbox ${receiver.mailbox}: the message ${message.id} may be delivered again`, error))
      .finally(() => this.#end());
  }

  #end(): void {
    this.#stage = 'settled';
    this.#supervision?.abort();
  }

  /** Settles the message, retrying through an outage, during which the claim does not expire. */
  async #settle(verdict: Verdict): Promise<void> {
    while (!(await this.#delivery.progress.isSettled)) {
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
    const { receiver, settings } = this.#worker;
    const delivery = this.#delivery;
    switch (verdict.kind) {
      case 'handled':
        return delivery.isRequest ? delivery.reply('') : delivery.ack();
      case 'interrupted':
        return receiver.release({ claims: [delivery.claim] });
      case 'failed': {
        const { reason } = verdict;
        // A request is not retried: its sender is waiting, and decides whether to try again.
        if (delivery.isRequest) return delivery.reply('', { headers: { [ERROR_HEADER]: reason } });
        if (delivery.attempt >= settings.maxAttempts) return delivery.reject(reason);
        return delivery.nack({ delayMs: retryDelayMs(settings.retryDelayMs, delivery.attempt), reason });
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

/** The pause after this many conflicts in a row. It is random, so that the rivals drift apart. */
function conflictPauseMs(conflicts: number): number {
  return Math.min(2 ** (conflicts - IMMEDIATE_REPEATS), MAX_CONFLICT_PAUSE_MS) * (0.5 + Math.random() / 2);
}

/** The delay after the handler has failed on this attempt. */
function retryDelayMs(firstMs: number, attempt: number): number {
  // Cap the factor: otherwise it would overflow to `Infinity`, and `0 * Infinity` is `NaN`.
  const factor = Math.min(2 ** (attempt - 1), MAX_RETRY_DELAY_MS);
  return Math.max(Math.min(firstMs * factor, MAX_RETRY_DELAY_MS), firstMs);
}

function noticeOf({ message, envelope: { headers, correlationId } }: Delivery): Undeliverable | undefined {
  const reason = headers['meshstore-undeliverable'];
  const messageId = headers['meshstore-message-id'];
  const destination = headers['meshstore-destination'];
  if (reason === undefined || messageId === undefined || destination === undefined) return undefined;
  return { messageId, destination, ...(correlationId && { correlationId }), reason, node: message.from };
}
