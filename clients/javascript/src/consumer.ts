// The loop that claims and acknowledges in batches, for runs and for programs that take one message at a time.
//
// The next batch is requested only when the previous one is used up, and the request carries the acknowledgements. Each batch
// is *due* shortly after its arrival. Then its acknowledgements are sent, and the messages that the handler has not reached are
// released. So a slow handler does not withhold messages from other consumers.

import { invalid, isRetryable, refused } from './errors.js';
import type { ConsumeResponse, Delivery as DeliveryMessage } from './generated/meshstore/v1/mailbox_pb.js';
import { members, nonNegative, signal } from './input.js';
import type { Delivery, ReceiveOptions } from './mailbox.js';
import { BATCH_LIMIT, claimOf, closable, longPoll, type Claim, type Poll, type Receiver } from './receiver.js';
import { abortable, onAbort, throwIfAborted, type Signals } from './waiting.js';

/** How long after its arrival a batch is due, capped at a third of its claim duration. */
const HOLD_MS = 250;
/** The share of that time that the handler should need for a batch. */
const TARGET_SHARE = 0.4;
/** A batch is at most this many times as large as the previous one. */
const MAX_GROWTH = 8;
/** How long an acknowledgement waits for others, if the request that could have carried it is already on its way. */
const ACK_DELAY_MS = 1;
/** The pause after a failure to send acknowledgements or to release messages in the background. */
const RETRY_MS = 1_000;

interface Batch {
  /** Like `dueAt`, relative to `performance.now()`. */
  arrivedAt: number;
  dueAt: number;
  /** How many of its messages the handler has taken. */
  taken: number;
  /** Whether it had as many messages as were requested. */
  isFull: boolean;
}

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
  readonly #acknowledgements = new Map<Claim, 'unsent' | 'sent'>();
  /** The messages of the batch that the handler has not taken. They stay until their release has succeeded. */
  #buffer: DeliveryMessage[] = [];
  #batch: Batch = { arrivedAt: 0, dueAt: 0, taken: 0, isFull: false };
  /** How many messages the next call requests. */
  #window = 1;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #releasing: Promise<void> | undefined;
  #isReceiving = false;
  #lost = 0;

  /** @internal */
  constructor(receiver: Receiver, prefetch: number, deliveryOf: (fields: DeliveryMessage) => Delivery) {
    this.#receiver = receiver;
    this.#prefetch = prefetch;
    this.#deliveryOf = deliveryOf;
    const { connection } = receiver;
    const stopListening = onAbort([connection.closing], () => connection.inBackground(this.#settle({ isLast: true })));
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
    this.#receiver.connection.checkOpen();
    this.acknowledge(delivery.claim);
  }

  /**
   * Interrupts any pending wait, sends the acknowledgements, and releases the prefetched messages. If it throws, it can
   * be called again.
   */
  async close(): Promise<void> {
    this.#closing.abort(refused('the consumer is closed; make another with `consumer`'));
    const { connection } = this.#receiver;
    if (!connection.isClosed) await connection.track(this.#settle({ isLast: true }));
  }

  /** @internal Like `ack`, without its checks. */
  acknowledge(claim: Claim): void {
    this.#acknowledgements.set(claim, 'unsent');
    // The handler was still running when the consumer was closed, and no further call will come.
    if (this.#closing.signal.aborted) this.#receiver.connection.inBackground(this.#settle());
    else if (this.#timer === undefined) this.#settleAfter(this.#isReceiving ? ACK_DELAY_MS : this.#leftMs);
  }

  /** @internal The next prefetched message, unless the batch is due: then it is released, or its claim may have expired. */
  take(): Delivery | undefined {
    const fields = this.#leftMs > 0 ? this.#buffer.shift() : undefined;
    if (fields) this.#batch.taken += 1;
    return fields && this.#deliveryOf(fields);
  }

  /**
   * @internal
   * Makes one call for the next batch, of at least `wanted` messages if there are that many. Call it when `take` returns nothing.
   * `unfinished` messages of the last batch are still being handled. Returns whether the next message must be handled with no other.
   */
  async refill({ wanted = 1, ...poll }: Omit<Poll, 'maxMessages'>, unfinished = 0): Promise<boolean> {
    this.#adaptWindow(unfinished);
    this.#isReceiving = true;
    try {
      // Wait for the release to finish, or later messages would overtake the released ones.
      if (this.#buffer.length > 0) await abortable(poll.signals, () => this.#release());
      const maxMessages = Math.max(this.#window, wanted);
      const claims = this.#takeUnsent();
      // What this call cannot carry must not wait for its response.
      if (this.#acknowledgements.values().some((state) => state === 'unsent')) this.#settleAfter(ACK_DELAY_MS);
      else this.#stopTimer();
      const { deliveries, exclusive } = await this.#confirm(
        claims,
        this.#receiver.consume(claims, { ...poll, maxMessages, wanted }),
      );
      const arrivedAt = performance.now();
      const dueAt = arrivedAt + Math.min(HOLD_MS, Number(deliveries[0]?.claimMs ?? 0) / 3);
      this.#batch = { arrivedAt, dueAt, taken: 0, isFull: deliveries.length === maxMessages };
      this.#buffer = deliveries;
      return exclusive;
    } finally {
      this.#isReceiving = false;
      if (this.#buffer.length > 0 || this.#acknowledgements.size > 0) this.#settleAfter(this.#leftMs);
    }
  }

  /** @internal Makes the batch due now. */
  endBatch(): void {
    this.#batch.dueAt = 0;
    this.#settleAfter(0);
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
    const take = (): Delivery[] => {
      const delivery = this.take();
      if (delivery) this.#handedOut.add(delivery);
      return delivery ? [delivery] : [];
    };
    const receive = (pollMs: number): Promise<Delivery[]> => this.refill({ waitMs: pollMs, signals }).then(take);
    return take()[0] ?? (await longPoll(waitMs, receive))[0];
  }

  /** The time until the batch is due. */
  get #leftMs(): number {
    return Math.max(0, this.#batch.dueAt - performance.now());
  }

  /** Sizes the next batch by the handler's speed in the last one. The window grows only if that was full. */
  #adaptWindow(unfinished: number): void {
    const { arrivedAt, dueAt, taken, isFull } = this.#batch;
    if (taken === 0) return;
    // A browser's clock is coarse.
    const elapsedMs = Math.max(performance.now() - arrivedAt, 0.01);
    const affordable = Math.floor(((taken - unfinished) * TARGET_SHARE * (dueAt - arrivedAt)) / elapsedMs);
    const largest = isFull ? Math.min(taken * MAX_GROWTH, this.#prefetch) : this.#window;
    this.#window = Math.max(1, Math.min(affordable, largest));
    this.#batch.taken = 0;
  }

  /** Sets the timer, which sends the acknowledgements, and releases the rest of a batch that is due. */
  #settleAfter(delayMs: number): void {
    const { connection } = this.#receiver;
    this.#stopTimer();
    if (connection.isClosed || this.#closing.signal.aborted) return;
    this.#timer = setTimeout(() => {
      // A timer can fire slightly early.
      if (!this.#isReceiving) this.#batch.dueAt = Math.min(this.#batch.dueAt, performance.now());
      connection.track(this.#settle()).catch((error: unknown) => {
        if (isRetryable(error) && this.#timer === undefined) this.#settleAfter(RETRY_MS);
      });
    }, delayMs);
  }

  #stopTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  /**
   * Releases the remaining messages, and sends the acknowledgements. With `isLast` it also resends those of calls that are on their
   * way, which may have been interrupted.
   */
  async #settle({ isLast = false } = {}): Promise<void> {
    this.#stopTimer();
    if (isLast) {
      this.#batch.dueAt = 0;
      for (const claim of this.#acknowledgements.keys()) this.#acknowledgements.set(claim, 'unsent');
    }
    const flush = async (): Promise<void> => {
      for (let claims; (claims = this.#takeUnsent()).length > 0;) {
        await this.#confirm(claims, this.#receiver.acknowledge(claims));
      }
    };
    const outcomes = await Promise.allSettled([flush(), this.#buffer.length > 0 && this.#release()]);
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
  }

  #release(): Promise<void> {
    const release = async (): Promise<void> => {
      await this.#receiver.release({ claims: this.#buffer.map(claimOf) });
      this.#buffer = [];
    };
    return (this.#releasing ??= release().finally(() => (this.#releasing = undefined)));
  }

  /** The acknowledgements for the next call, which may name each message only once. */
  #takeUnsent(): Claim[] {
    const byId = new Map<string, Claim>();
    for (const [claim, state] of this.#acknowledgements) {
      if (state === 'sent' || byId.has(claim.id)) continue;
      this.#acknowledgements.set(claim, 'sent');
      if (byId.set(claim.id, claim).size === BATCH_LIMIT) break;
    }
    return [...byId.values()];
  }

  /** Waits for the call that carries these acknowledgements. If it fails, a later one sends them again. */
  async #confirm(claims: Claim[], call: Promise<ConsumeResponse>): Promise<ConsumeResponse> {
    try {
      const response = await call;
      const lostIds = new Set(response.lost);
      for (const claim of claims) {
        // If two calls carried the same claim, count it as lost only once.
        if (this.#acknowledgements.delete(claim) && lostIds.has(claim.id)) this.#lost += 1;
      }
      return response;
    } catch (error) {
      for (const claim of claims) if (this.#acknowledgements.has(claim)) this.#acknowledgements.set(claim, 'unsent');
      throw error;
    }
  }
}
