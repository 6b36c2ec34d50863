// The loop behind `Mailbox.run`: it claims as many messages as there are free handlers, survives any outage of the
// store, and shuts down gracefully.
//
// Nothing is prefetched, so a message never waits behind a slow handler while another consumer is idle.

import type { Connection } from '../backend.js';
import { isRetryable, LockLost, NotFound } from '../errors.js';
import type { Delivery } from '../mailbox.js';
import { POLL_MS, type Poll } from '../receiver.js';
import { abortable, settlesWithin, type Signals } from '../waiting.js';
import { warn } from '../warn.js';
import { Handling, pause, reasonOf, type Worker } from './handling.js';
import type { Handler, RunSettings } from './options.js';
import { StatusReporter } from './status.js';

/** A run is degraded if a response from the store is overdue by this long. */
const OVERDUE_MS = 2_000;
/** How long a stopping run waits for the calls that settle its last messages. */
const LAST_CALLS_MS = 2_000;

/** The mailbox operations that a run needs. */
export interface Source {
  name: string;
  connection: Connection;
  receive(poll: Poll): Promise<Delivery[]>;
  /** Releases a message without counting a delivery. It also works while the store is closing. */
  release(delivery: Delivery): Promise<void>;
}

export class Runner {
  readonly #source: Source;
  readonly #settings: RunSettings;
  readonly #worker: Worker;
  readonly #status: StatusReporter;
  /** The shutdown begins when any of these aborts. */
  readonly #stops: Signals;
  readonly #interrupting = new AbortController();
  readonly #ended = new AbortController();
  /** One promise per in-flight message, which resolves when the message is settled. */
  readonly #unsettled = new Set<Promise<void>>();
  /** How many messages are unsettled or have a running handler. A handler cannot be killed, so it may outlive its timeout. */
  #busy = 0;
  #wake: (() => void) | undefined;

  constructor(source: Source, handler: Handler, settings: RunSettings) {
    const { closing } = source.connection;
    this.#source = source;
    this.#settings = settings;
    this.#status = new StatusReporter(source.name, settings.onStatus);
    this.#stops = settings.signal ? [settings.signal, closing] : [closing];
    this.#worker = {
      source,
      handler,
      settings,
      interrupts: [this.#interrupting.signal, closing],
      ends: [this.#ended.signal, closing],
    };
  }

  async run(): Promise<void> {
    this.#status.enter('starting');
    try {
      await this.#consume();
    } catch (error) {
      if (!this.#isStopped) throw error;
    } finally {
      await this.#shutDown();
      this.#status.enter('ended');
    }
  }

  get #isStopped(): boolean {
    return this.#stops.some(({ aborted }) => aborted);
  }

  async #consume(): Promise<never> {
    let hasConnected = false;
    for (;;) {
      await this.#waitForFreeHandler();
      // At startup and after an error, poll without waiting, to learn at once whether the store is reachable.
      const waitMs = hasConnected && !this.#status.isDegraded ? POLL_MS : 0;
      try {
        for (const delivery of await this.#receive(waitMs)) this.#start(delivery);
        hasConnected = true;
        this.#status.enter('connected');
      } catch (error) {
        // A non-retryable error at startup indicates a bug or missing permissions, so it is thrown. A later one may be
        // fixed while the run waits.
        if (this.#isStopped || isLoss(error) || !(hasConnected || isRetryable(error))) throw error;
        this.#status.degrade(reasonOf(error));
        await pause(this.#stops);
      }
    }
  }

  async #waitForFreeHandler(): Promise<void> {
    while (this.#busy >= this.#settings.concurrency) {
      if (this.#unsettled.size === 0) {
        this.#status.degrade('all handlers are still running after their timeout; let them end with their signal');
      }
      await abortable(this.#stops, () => new Promise<void>((resolve) => (this.#wake = resolve)));
    }
  }

  async #receive(waitMs: number): Promise<Delivery[]> {
    const maxMessages = this.#settings.concurrency - this.#busy;
    const receiving = this.#source.receive({ maxMessages, waitMs, signals: this.#stops });
    const isOverdue = !(await settlesWithin(receiving, waitMs + OVERDUE_MS));
    if (isOverdue && !this.#status.isDegraded) this.#status.degrade('the store does not respond');
    return receiving;
  }

  #start(delivery: Delivery): void {
    const handling = new Handling(this.#worker, delivery);
    const settling = this.#source.connection.track(handling.run());
    this.#unsettled.add(settling);
    this.#busy += 1;
    void this.#freeAfter(handling, settling);
  }

  async #freeAfter(handling: Handling, settling: Promise<void>): Promise<void> {
    await settling;
    this.#unsettled.delete(settling);
    if (handling.isHandlerRunning) {
      this.#wake?.();
      await handling.handlerEnded();
    }
    this.#busy -= 1;
    this.#wake?.();
  }

  async #shutDown(): Promise<void> {
    const settling = Promise.all(this.#unsettled);
    await settlesWithin(settling, this.#settings.shutdownTimeoutMs);
    this.#interrupting.abort(new DOMException('the run has ended', 'AbortError'));
    if (!(await settlesWithin(settling, LAST_CALLS_MS))) {
      warn(`mailbox ${this.#source.name}: the store does not respond, so the last messages may be delivered again`);
    }
    this.#ended.abort();
  }
}

/** Whether the lock or the lease of the mailbox has ended. */
function isLoss(error: unknown): boolean {
  return error instanceof LockLost || (error instanceof NotFound && error.details['kind'] === 'lease');
}
