// A consumer that claims messages in batches, and hands them out one at a time.
//
// One call acknowledges the previous batch and claims the next. When a batch's deadline passes, its acknowledgements
// are sent and the messages that the handler has not reached are released. So a slow handler does not withhold messages
// from other consumers.

import { invalid, refused } from './errors.js';
import type { ConsumeResponse, Delivery as DeliveryMessage } from './generated/meshstore/v1/mailbox_pb.js';
import { members, nonNegative, signal } from './input.js';
import type { Delivery, ReceiveOptions } from './mailbox.js';
import { BATCH_LIMIT, closable, longPoll, type Claim, type Receiver } from './receiver.js';
import { abortable, onAbort, throwIfAborted, type Signals } from './waiting.js';

/** The deadline of a batch, capped at half its claim duration. */
const BATCH_MS = 250;

export interface PrefetchOptions {
  /** The maximum number of messages claimed at once, 1 to 1,000. Default: 64. */
  prefetch?: number;
}

/** A prefetching consumer, for a handler that takes one message at a time. Leaving its `for await` closes it. */
export class Consumer implements AsyncIterable<Delivery> {
  readonly #receiver: Receiver;
  readonly #prefetch: number;
  readonly #deliveryOf: (fields: DeliveryMessage) => Delivery;
  readonly #closing = new AbortController();
  readonly #handedOut = new WeakSet<Delivery>();
  /** Acknowledgements are kept until a node confirms them, so a failed call loses none. Resending one is harmless. */
  readonly #acknowledgements = new Set<Claim>();
  #buffer: Delivery[] = [];
  /** How many messages the next call requests. */
  #window = 1;
  /** The size of the current batch; reset to 0 once `#window` has been adjusted for it. */
  #batchSize = 0;
  /** The deadline of the current batch, relative to `performance.now()`. */
  #dueAt = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #releasing = Promise.resolve();
  #isReceiving = false;
  #lost = 0;

  /** @internal */
  constructor(receiver: Receiver, prefetch: number, deliveryOf: (fields: DeliveryMessage) => Delivery) {
    this.#receiver = receiver;
    this.#prefetch = prefetch;
    this.#deliveryOf = deliveryOf;
    const { connection } = receiver;
    const stopListening = onAbort([connection.closing], () => connection.inBackground(this.#settle()));
    onAbort([this.#closing.signal], stopListening);
  }

  /** How many acknowledgements came after their claims were lost. Those messages are delivered again. */
  get lost(): number {
    return this.#lost;
  }

  /** The next message; `undefined` if none comes within `waitMs`. Throws `Refused` if the consumer is closed or already waiting. */
  async next(options: ReceiveOptions = {}): Promise<Delivery | undefined> {
    const { waitMs = Infinity, signal: stop } = members(options, { waitMs: nonNegative, signal });
    return this.#next(waitMs, stop ? [stop] : []);
  }

  /** Yields messages one at a time. Ends without an error when the signal aborts, or the consumer or store closes. */
  deliveries(options: { signal?: AbortSignal } = {}): AsyncGenerator<Delivery, void> {
    return closable((closed) => this.#loop(options, closed));
  }

  [Symbol.asyncIterator](): AsyncIterator<Delivery, void> {
    return this.deliveries();
  }

  /**
   * Acknowledges a message with the next call, within 250 ms. If the process dies before that, it is delivered again.
   *
   * The delivery's own methods take effect immediately.
   */
  ack(delivery: Delivery): void {
    if (!this.#handedOut.has(delivery)) throw invalid('delivery', 'must be one that this consumer has returned');
    const { connection } = this.#receiver;
    connection.checkOpen();
    this.#acknowledgements.add(delivery.claim);
    // The handler was still running when the consumer was closed, and no further call will come.
    if (this.#closing.signal.aborted) connection.inBackground(this.#settle());
    else this.#settleWhenDue();
  }

  /**
   * Interrupts any pending wait, sends the acknowledgements, and releases the prefetched messages. If it throws, it can
   * be called again.
   */
  async close(): Promise<void> {
    this.#closing.abort(refused('the consumer is closed; make another with `consumer`'));
    const { connection } = this.#receiver;
    if (!connection.isClosed) await connection.track(this.#settle());
  }

  async *#loop(options: unknown, closed: AbortSignal): AsyncGenerator<Delivery, void> {
    const { signal: stop } = members(options, { signal });
    const signals = stop ? [stop, closed] : [closed];
    try {
      for (;;) {
        const delivery = await this.#next(Infinity, signals);
        if (delivery) yield delivery;
      }
    } catch (error) {
      const ends = [...signals, this.#closing.signal, this.#receiver.connection.closing];
      if (!ends.some(({ aborted }) => aborted)) throw error;
    } finally {
      await this.close();
    }
  }

  async #next(waitMs: number, callerSignals: Signals): Promise<Delivery | undefined> {
    const signals = [...callerSignals, this.#closing.signal];
    throwIfAborted(signals);
    if (this.#isReceiving) throw refused('the consumer is already waiting; make one for each concurrent handler');
    // A handler that never yields to the event loop keeps the timer from firing.
    if (this.#isOverdue) this.#releaseBuffer();
    if (this.#buffer.length === 0) await this.#fill(waitMs, signals);
    const delivery = this.#buffer.shift();
    if (delivery) this.#handedOut.add(delivery);
    return delivery;
  }

  get #isOverdue(): boolean {
    return performance.now() >= this.#dueAt;
  }

  async #fill(waitMs: number, signals: Signals): Promise<void> {
    this.#adjustWindow();
    this.#isReceiving = true;
    try {
      // Wait for the release to finish, or later messages would overtake the released ones.
      await abortable(signals, () => this.#releasing);
      const batch = await longPoll(waitMs, (pollMs) => this.#consume(pollMs, signals));
      this.#buffer = batch.map(this.#deliveryOf);
      this.#batchSize = batch.length;
      this.#dueAt = performance.now() + Math.min(BATCH_MS, (this.#buffer[0]?.claimMs ?? 0) / 2);
    } finally {
      this.#isReceiving = false;
      this.#settleWhenDue();
    }
  }

  #adjustWindow(): void {
    if (this.#batchSize === 0) return;
    if (this.#isOverdue) this.#window = Math.ceil(this.#window / 2);
    else if (this.#batchSize === this.#window) this.#window = Math.min(2 * this.#window, this.#prefetch);
    this.#batchSize = 0;
  }

  async #consume(waitMs: number, signals: Signals): Promise<DeliveryMessage[]> {
    const claims = this.#unconfirmed();
    if (claims.length === this.#acknowledgements.size) this.#stopTimer();
    const response = await this.#receiver.consume(claims, { maxMessages: this.#window, waitMs, signals });
    this.#confirm(claims, response);
    return response.deliveries;
  }

  #settleWhenDue(): void {
    const { connection } = this.#receiver;
    if (connection.isClosed || (this.#buffer.length === 0 && this.#acknowledgements.size === 0)) return;
    const leftMs = Math.max(0, this.#dueAt - performance.now());
    this.#timer ??= setTimeout(() => connection.inBackground(this.#settle()), leftMs);
  }

  #stopTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  /** Ends the batch: releases its remaining messages, and sends all acknowledgements. */
  async #settle(): Promise<void> {
    this.#stopTimer();
    this.#dueAt = 0;
    this.#releaseBuffer();
    try {
      while (this.#acknowledgements.size > 0) {
        const claims = this.#unconfirmed();
        this.#confirm(claims, await this.#receiver.acknowledge(claims));
      }
    } finally {
      await this.#releasing;
    }
  }

  #releaseBuffer(): void {
    const claims = this.#buffer.splice(0).map(({ claim }) => claim);
    // A claim that cannot be released expires, so the error can be ignored.
    if (claims.length > 0) this.#releasing = this.#receiver.release({ claims }).catch(() => undefined);
  }

  /** The acknowledgements for the next call, which may name each message only once. */
  #unconfirmed(): Claim[] {
    const byId = new Map(Array.from(this.#acknowledgements, (claim) => [claim.id, claim]));
    return [...byId.values()].slice(0, BATCH_LIMIT);
  }

  #confirm(claims: Claim[], { lost }: ConsumeResponse): void {
    const lostIds = new Set(lost);
    for (const claim of claims) {
      // If two calls carried the same claim, count it as lost only once.
      if (this.#acknowledgements.delete(claim) && lostIds.has(claim.id)) this.#lost += 1;
    }
  }
}
