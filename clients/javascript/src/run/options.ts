// The arguments of `Mailbox.run`: the handler and the options.

import { between, callback, members, signal } from '../input.js';
import type { Delivery } from '../mailbox.js';
import { BATCH_LIMIT } from '../receiver.js';
import { LONGEST_TIMER_MS } from '../waiting.js';
import { warn } from '../warn.js';
import type { RunStatus } from './status.js';

/** The longest delay of a message that the store accepts. */
const LONGEST_DELAY_MS = 30 * 86_400_000;

/**
 * Handles one message. It fails by throwing. What it returns is awaited. For a request that it has not settled, the
 * result is the reply, and must be a string, a `Uint8Array`, or nothing.
 */
export type Handler = (delivery: Delivery, context: HandlerContext) => unknown;

export interface HandlerContext {
  /**
   * Aborted with a `TimeoutError` after `handlerTimeoutMs`, or with another error if the run ends before the handler.
   */
  signal: AbortSignal;
}

/** The notice that a routed message will not reach its destination. */
export interface Undeliverable {
  messageId: string;
  destination: string;
  correlationId?: string;
  /** `expired`, `no-such-node`, `hop-limit` or `dead-letter`. */
  reason: string;
  /** The address of the last node that had the message. Unless the message expired, it is a dead letter there. */
  node: string;
}

export interface RunOptions {
  /** Stops the run: it takes no more messages, waits for its handlers, and resolves. */
  signal?: AbortSignal;
  /** How many messages are handled at once, 1 to 1,000. Default: 1. */
  concurrency?: number;
  /** A message becomes a dead letter if the handler fails on this `attempt` or a later one. Default: 5. */
  maxAttempts?: number;
  /** The delay before the first retry. It doubles with each further one, up to a minute. Default: 1,000. */
  retryDelayMs?: number;
  /**
   * A handler that takes longer counts as failed, and its signal is aborted. Until then the message's claim is
   * extended. Default: 600,000.
   */
  handlerTimeoutMs?: number;
  /**
   * How long a stopping run waits for its handlers. It then aborts their signals and releases their messages. Default:
   * 10,000.
   */
  shutdownTimeoutMs?: number;
  /** Called with the initial status and on each change. Default: log a warning when the run is degraded. */
  onStatus?: (status: RunStatus) => void;
  /**
   * Called instead of the handler for each notice that a routed message from this mailbox was undeliverable. Default:
   * log a warning.
   */
  onUndeliverable?: (notice: Undeliverable) => unknown;
}

/** The options with their defaults. */
export type RunSettings = Required<Omit<RunOptions, 'signal'>> & Pick<RunOptions, 'signal'>;

const CHECKS = {
  signal,
  concurrency: between(1, BATCH_LIMIT),
  maxAttempts: between(1, 2 ** 32 - 1),
  retryDelayMs: between(0, LONGEST_DELAY_MS),
  handlerTimeoutMs: between(1, LONGEST_TIMER_MS),
  shutdownTimeoutMs: between(0, LONGEST_TIMER_MS),
  onStatus: callback,
  onUndeliverable: callback,
};

/** Checks the options of a run of this mailbox. */
export function runSettings(options: unknown, mailbox: string): RunSettings {
  return {
    concurrency: 1,
    maxAttempts: 5,
    retryDelayMs: 1_000,
    handlerTimeoutMs: 600_000,
    shutdownTimeoutMs: 10_000,
    onStatus: (status) => {
      if (status.state === 'degraded')
        warn(`mailbox ${mailbox}: the run is degraded, and keeps trying: ${status.reason}`);
    },
    onUndeliverable: ({ messageId, destination, reason }) => {
      warn(`mailbox ${mailbox}: the message ${messageId} to ${destination} was not delivered: ${reason}`);
    },
    ...members(options, CHECKS),
  };
}
