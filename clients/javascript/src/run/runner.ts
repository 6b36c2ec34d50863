// `Mailbox.run`: gives the messages of a prefetching consumer to the free handlers, survives any outage of the store, and shuts
// down gracefully.
//
// A handler that has finished takes the next prefetched message itself, so the runner works once for each batch.

import type { Consumer } from '../consumer.js';
import { isRetryable, LockLost, NotFound } from '../errors.js';
import type { Delivery } from '../mailbox.js';
import { POLL_MS, type Receiver } from '../receiver.js';
import { onAbort, settlesWithin, throwIfAborted, type Signals } from '../waiting.js';
import { warn } from '../warn.js';
import { Handling, pause, reasonOf, type Worker } from './handling.js';
import type { Handler, RunSettings } from './options.js';
import { StatusReporter } from './status.js';

/** A run is degraded if a response from the store is overdue by this long. */
const OVERDUE_MS = 2_000;
/** How long a stopping run waits for the calls that settle its last messages. */
const LAST_CALLS_MS = 2_000;
/** A handler that is still running after at most this long is supervised. */
const SUPERVISE_AFTER_MS = 10;
/** After this long with all handlers busy, a run tells the store that it is still there. */
const STAND_BY_AFTER_MS = 400;

export class Runner {
  readonly #worker: Worker;
  readonly #status: StatusReporter;
  /** The shutdown begins when any of these aborts. */
  readonly #stops: Signals;
  readonly #ended = new AbortController();
  /** The messages that are unsettled or have a running handler. A handler cannot be killed, so it may outlive its timeout. */
  readonly #busy = new Set<Handling>();
  /** Those of them that came with the last batch. */
  readonly #unfinished = new Set<Handling>();
  /** Whether the store has said that the next message must be handled with no other. */
  #isExclusive = false;
  #isStopping = false;
  #supervisor: ReturnType<typeof setTimeout> | undefined;
  #wake: (() => void) | undefined;

  constructor(receiver: Receiver, consumer: Consumer, handler: Handler, settings: RunSettings) {
    const { closing } = receiver.connection;
    this.#worker = { receiver, consumer, handler, settings, ends: [this.#ended.signal, closing] };
    this.#status = new StatusReporter(receiver.mailbox, settings.onStatus);
    this.#stops = settings.signal ? [settings.signal, closing] : [closing];
  }

  async run(): Promise<void> {
    const listeners = [
      onAbort(this.#stops, () => this.#stop()),
      onAbort([this.#worker.receiver.connection.closing], (reason) => this.#interrupt(reason)),
    ];
    this.#status.enter('starting');
    try {
      await this.#consume();
    } catch (error) {
      if (!this.#isStopping) throw error;
    } finally {
      await this.#shutDown();
      for (const stopListening of listeners) stopListening();
      this.#status.enter('ended');
    }
  }

  get #free(): number {
    return this.#worker.settings.concurrency - this.#busy.size;
  }

  /** Whether a message is in hand. A handler that outlives its timeout does not count, since it may never end. */
  get #isHandling(): boolean {
    return this.#busy.values().some(({ isSettled }) => !isSettled);
  }

  get #canReceive(): boolean {
    return this.#free > 0 && !(this.#isExclusive && this.#isHandling);
  }

  async #consume(): Promise<never> {
    let hasConnected = false;
    for (;;) {
      for (let delivery; this.#free > 0 && (delivery = this.#take());) void this.#handleFrom(delivery);
      throwIfAborted(this.#stops);
      if (!this.#canReceive) {
        await this.#waitForFreeHandler();
        continue;
      }
      // At startup and after an error, poll without waiting, to learn at once whether the store is reachable.
      const waitMs = hasConnected && !this.#status.isDegraded ? POLL_MS : 0;
      try {
        await this.#receive(waitMs);
        hasConnected = true;
        this.#status.enter('connected');
      } catch (error) {
        // A non-retryable error at startup indicates a bug or missing permissions, so it is thrown. A later one may be
        // fixed while the run waits.
        if (this.#isStopping || isLoss(error) || !(hasConnected || isRetryable(error))) throw error;
        this.#status.degrade(reasonOf(error));
        await pause(this.#stops);
      }
    }
  }

  /** Meanwhile requests must still find the run. */
  async #waitForFreeHandler(): Promise<void> {
    const freed = new Promise<void>((resolve) => (this.#wake = resolve));
    while (!(await settlesWithin(freed, STAND_BY_AFTER_MS)) && !this.#canReceive) {
      if (!this.#isHandling) {
        this.#status.degrade('all handlers are still running after their timeout; let them end with their signal');
      } else {
        // The next receive reports an error that lasts.
        await Promise.race([freed, this.#worker.receiver.standBy(this.#stops).catch(() => undefined)]);
      }
    }
  }

  async #receive(waitMs: number): Promise<void> {
    const poll = { wanted: this.#free, isBusy: this.#isHandling, waitMs, signals: this.#stops };
    const receiving = this.#worker.consumer.refill(poll, this.#unfinished.size);
    this.#unfinished.clear();
    const isOverdue = !(await settlesWithin(receiving, waitMs + OVERDUE_MS));
    if (isOverdue && !this.#status.isDegraded) this.#status.degrade('the store does not respond');
    this.#isExclusive = await receiving;
  }

  #take(): Delivery | undefined {
    return this.#isStopping ? undefined : this.#worker.consumer.take();
  }

  /** Handles this message, and then one prefetched message after the other. */
  async #handleFrom(first: Delivery): Promise<void> {
    for (let delivery: Delivery | undefined = first; delivery; delivery = this.#take()) {
      const handling = new Handling(this.#worker, delivery);
      this.#busy.add(handling);
      this.#unfinished.add(handling);
      this.#supervisor ??= setTimeout(() => this.#superviseAll(), SUPERVISE_AFTER_MS);
      await handling.run();
      this.#busy.delete(handling);
      this.#unfinished.delete(handling);
    }
    this.#wake?.();
  }

  #superviseAll(): void {
    this.#supervisor = undefined;
    for (const handling of this.#busy) handling.supervise();
  }

  #stop(): void {
    this.#isStopping = true;
    this.#wake?.();
  }

  #interrupt(reason: unknown): void {
    for (const handling of this.#busy) handling.interrupt(reason);
  }

  async #shutDown(): Promise<void> {
    const { receiver, consumer, settings } = this.#worker;
    this.#stop();
    consumer.endBatch();
    const settling = Promise.all(Array.from(this.#busy, (handling) => handling.settled()));
    await settlesWithin(settling, settings.shutdownTimeoutMs);
    this.#interrupt(new DOMException('the run has ended', 'AbortError'));
    const notSettled = `mailbox ${receiver.mailbox}: the last messages may be delivered again`;
    const closing = consumer.close().catch((error: unknown) => warn(notSettled, error));
    if (!(await settlesWithin(Promise.all([settling, closing]), LAST_CALLS_MS))) {
      warn(`${notSettled}, since the store does not respond`);
    }
    clearTimeout(this.#supervisor);
    this.#ended.abort();
  }
}

/** Whether the lock or the lease of the mailbox has ended. */
function isLoss(error: unknown): boolean {
  return error instanceof LockLost || (error instanceof NotFound && error.details['kind'] === 'lease');
}
