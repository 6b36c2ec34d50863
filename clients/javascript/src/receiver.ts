// The calls that claim messages, and their cancellation, which must not leave messages claimed.
//
// Each call has a random id, which its retries share. If the caller stops waiting, or the outcome is unknown, a Release
// with that id ends the call on the node, and releases any messages that it claimed.

import { create } from '@bufbuild/protobuf';

import type { Connection } from './backend.js';
import { DeadlineExceeded, expected, OutcomeUnknown, unlessMissing } from './errors.js';
import {
  Mailbox as Service,
  type ConsumeResponse,
  type Delivery as DeliveryMessage,
} from './generated/meshstore/v1/mailbox_pb.js';
import { ReadLargeMessageRequestSchema } from './generated/meshstore/v1/mesh_pb.js';
import type { Scope } from './scope.js';
import type { Signals } from './waiting.js';
import { warn } from './warn.js';

const { method } = Service;

/** The maximum number of messages or claims in one call. */
export const BATCH_LIMIT = 1_000;

/** The maximum duration of one long poll. It is below the first attempt's timeout under the default deadline. */
export const POLL_MS = 1_500;

export interface Claim {
  id: string;
  token: bigint;
}

/** How long the claims of a receiver last. */
export interface ClaimTerms {
  claimMs?: bigint;
  lease?: bigint;
}

/** One request for messages. */
export interface Poll {
  maxMessages: number;
  /** How many of them are handled at once; the others are prefetched. Default: all. */
  wanted?: number;
  /** Whether any message is being handled. Only `consume` tells the store. */
  isBusy?: boolean;
  waitMs: number;
  signals: Signals;
}

/** Claims the messages of one mailbox. */
export class Receiver {
  readonly connection: Connection;
  readonly terms: ClaimTerms;
  readonly mailbox: string;
  readonly #scope: Scope;

  constructor(scope: Scope, mailbox: string, terms: ClaimTerms) {
    this.connection = scope.connection;
    this.terms = terms;
    this.#scope = scope;
    this.mailbox = mailbox;
  }

  async receive(poll: Poll): Promise<DeliveryMessage[]> {
    return (await this.#claim(poll, (request) => this.#scope.call(method.receive, request))).deliveries;
  }

  /** Acknowledges, and then prefetches. */
  consume(acknowledge: Claim[], poll: Poll): Promise<ConsumeResponse> {
    return this.#claim(poll, (request) =>
      this.#scope.call(method.consume, { ...request, acknowledge, prefetch: true, busy: poll.isBusy }),
    );
  }

  /** Waits for one poll without receiving, so that requests know that the mailbox has a consumer. */
  async standBy(signals: Signals): Promise<void> {
    await this.#scope.with({ signals }).call(method.consume, { mailbox: this.mailbox, waitMs: BigInt(POLL_MS) });
  }

  /** Only acknowledges. It also works while the store is closing. */
  acknowledge(claims: Claim[]): Promise<ConsumeResponse> {
    const request = { mailbox: this.mailbox, acknowledge: claims };
    return this.connection.callDirectly(method.consume, request, { fence: this.#scope.settings.fence });
  }

  /** Releases messages without counting a delivery. It also works while the store is closing. */
  async release(what: { claims: Claim[] } | { requestId: bigint }): Promise<void> {
    await this.connection.callDirectly(method.release, { mailbox: this.mailbox, ...what });
  }

  async #claim<Response extends { deliveries: DeliveryMessage[] }>(
    { maxMessages, wanted = maxMessages, waitMs, signals }: Poll,
    call: (request: object) => Promise<Response>,
  ): Promise<Response> {
    const [requestId = 0n] = crypto.getRandomValues(new BigUint64Array(1));
    const request = { mailbox: this.mailbox, maxMessages, waitMs: BigInt(waitMs), ...this.terms, requestId };
    const cancel = (): void => this.connection.inBackground(this.release({ requestId }));
    try {
      return await this.connection.interruptible(async () => this.#withContent(await call(request), wanted), {
        signals: [...this.#scope.signals, ...signals],
        cancel,
        // The cancellation may overtake the request.
        undo: ({ deliveries }) => this.#giveBack(deliveries),
      });
    } catch (error) {
      if (error instanceof DeadlineExceeded || error instanceof OutcomeUnknown) cancel();
      throw error;
    }
  }

  /**
   * Fetches the contents that were too large for a response. It leaves out the messages for which that fails. Such content is
   * not prefetched, since a batch of it could outlast its claims, and exhaust the memory.
   */
  async #withContent<Response extends { deliveries: DeliveryMessage[] }>(
    response: Response,
    wanted: number,
  ): Promise<Response> {
    const deliveries: DeliveryMessage[] = [];
    for (const [index, delivery] of response.deliveries.entries()) {
      if (delivery.message?.large && index >= wanted) {
        await this.#giveBack(response.deliveries.slice(index));
        break;
      }
      try {
        if (!delivery.message?.large || (await this.#fetchContent(delivery))) deliveries.push(delivery);
      } catch (error) {
        warn(`mailbox ${this.mailbox}: the message ${delivery.message?.id} cannot be read, and is given back`, error);
        this.connection.inBackground(this.#giveBack([delivery]));
      }
    }
    return { ...response, deliveries };
  }

  /** Returns false if the message was deleted or overwritten, which has ended its claim. */
  async #fetchContent({ message, version }: DeliveryMessage): Promise<boolean> {
    if (!message?.large || !version) return false;
    const read = { mode: { case: 'atLeastRevision', value: version.modRevision } } as const;
    const request = create(ReadLargeMessageRequestSchema, { id: message.id, read });
    const whole = await unlessMissing(
      expected(this.connection.backend.readLarge?.(request, Number(message.large.size))),
    );
    if (!whole?.message || whole.version?.modRevision !== version.modRevision) return false;
    message.content = whole.message.content;
    return true;
  }

  /** Releases messages that the caller will not get. */
  async #giveBack(deliveries: DeliveryMessage[]): Promise<void> {
    if (deliveries.length > 0) await this.release({ claims: deliveries.map(claimOf) });
  }
}

export function claimOf({ message, token }: DeliveryMessage): Claim {
  return { id: message?.id ?? '', token };
}

/** Calls `poll` repeatedly, passing the time that it may wait, until it returns items or `waitMs` has elapsed. */
export async function longPoll<T>(waitMs: number, poll: (waitMs: number) => Promise<T[]>): Promise<T[]> {
  const endAt = performance.now() + waitMs;
  let leftMs = waitMs;
  for (;;) {
    const items = await poll(Math.min(leftMs, POLL_MS));
    leftMs = Math.round(endAt - performance.now());
    if (items.length > 0 || leftMs <= 0) return items;
  }
}

/**
 * Starts a generator with a signal that aborts when the caller closes the generator. Otherwise `return` would queue
 * behind a pending `next`, which would then claim a message that nobody consumes.
 */
export function closable<T>(start: (closed: AbortSignal) => AsyncGenerator<T, void>): AsyncGenerator<T, void> {
  const closing = new AbortController();
  const generator = start(closing.signal);
  const finish = generator.return.bind(generator);
  generator.return = (value) => {
    closing.abort();
    return finish(value);
  };
  return generator;
}
