// Mailboxes: the messages to one receiver, as a work queue.

import { create } from '@bufbuild/protobuf';

import { expected, invalid } from './errors.js';
import {
  Mailbox as Service,
  MailboxSettings_WhenFull as WhenFull,
  type Delivery as DeliveryMessage,
  type MailboxSettings as SettingsMessage,
  type MailboxStatus as StatusMessage,
  type SentMessage,
} from './generated/meshstore/v1/mailbox_pb.js';
import type { GetMessageResponse } from './generated/meshstore/v1/mesh_pb.js';
import {
  between,
  bytes,
  kindOf,
  listOf,
  members,
  nonEmptyText,
  oneOf,
  positive,
  required,
  signal,
  text,
  uint32,
} from './input.js';
import type { Lease } from './leases.js';
import { pages, resultsOf } from './pages.js';
import { lease, LINEARIZABLE } from './requests.js';
import type { Scope } from './scope.js';
import type { Abortable, AbortableOrIndex, Results } from './types.js';
import { changeOf, Watch, WATCH, type WatchOptions } from './watch.js';

const { method } = Service;

/** The longest time that one request waits. It is below the timeout of a first attempt with the default deadline. */
const POLL_MS = 1_500;

export interface Message {
  id: string;
  from: string;
  to: string;
  /** Absent if it has more than 1 MiB, which this package neither sends nor reads. */
  content?: Uint8Array;
  /** In whatever unit the sender uses; milliseconds since 1970 if the store has set it. */
  timestamp: bigint;
  arrivedAt: Date;
}

export interface SendOptions {
  /** If this sender has used the key for this receiver within the mailbox's `dedupWindowMs`, the message is dropped. */
  dedupKey?: string;
  /** Replaces the message with this id. Without it the store chooses one. */
  id?: string;
}

export interface OutgoingMessage extends SendOptions {
  to: string;
  /** Up to 1 MiB. A string is sent in UTF-8. */
  content: Uint8Array | string;
}

/** What became of an outgoing message. */
export interface Sent {
  /** Of a duplicate, the id of the first message. */
  id: string;
  duplicate: boolean;
  revision: bigint;
}

export interface Acknowledged {
  revision: bigint;
  /** One for each message of `send`. */
  sent: Sent[];
}

export interface MailboxOptions {
  /** How long claims last. Default: as the mailbox's settings say. */
  claimMs?: number;
}

export interface ConsumerOptions extends MailboxOptions {
  /** Claims also end when this lease does. */
  lease?: Lease | bigint;
}

export interface ReceiveOptions {
  /** How long to wait for a message. Default: for as long as there is none. */
  waitMs?: number;
  /** Ends the wait: the call throws the signal's reason. */
  signal?: AbortSignal;
}

export interface AckOptions extends Abortable {
  /** Messages that are sent in the same transaction. */
  send?: readonly OutgoingMessage[];
}

export interface NackOptions extends Abortable {
  /** The messages are not delivered for so long. Later ones pass them. */
  delayMs?: number;
  /** Is shown with those that become dead letters. */
  reason?: string;
}

/** A message that is no longer delivered. */
export interface DeadLetter {
  message: Message;
  deliveryCount: number;
  reason: string;
}

/** An absent setting means no limit, or the default. */
export interface MailboxSettings {
  /** The mailbox is full with so many messages, dead letters included. */
  maxMessages?: number;
  /** Default: `dropOldest`. */
  whenFull?: 'dropOldest' | 'refuse';
  /** Messages are deleted so long after their arrival. */
  maxAgeMs?: number;
  /** A message that was delivered so often, and not acknowledged, becomes a dead letter. */
  maxDeliveries?: number;
  /** How long a claim lasts unless the consumer says otherwise. Default: 30,000. */
  claimMs?: number;
  /** How long a `dedupKey` holds. Default: 120,000. */
  dedupWindowMs?: number;
}

export interface MailboxStatus {
  mailbox: string;
  /** All but the dead letters: the sum of `ready`, `claimed` and `delayed`. */
  depth: number;
  ready: number;
  claimed: number;
  delayed: number;
  deadLetters: number;
  /** How long ago the oldest ready or claimed message arrived; 0 if there is none. */
  oldestAgeMs: number;
}

/** At least one of `to` and `from` must be given. */
export interface WatchMessagesOptions extends WatchOptions {
  to?: string;
  from?: string;
}

const nonNegative = between(0, Number.MAX_SAFE_INTEGER);
const SEND = { dedupKey: text, id: text };
const SETTINGS = {
  maxMessages: positive,
  whenFull: oneOf({ dropOldest: WhenFull.DROP_OLDEST, refuse: WhenFull.REFUSE }),
  maxAgeMs: positive,
  maxDeliveries: uint32,
  claimMs: positive,
  dedupWindowMs: positive,
};

/** All mailboxes of a cluster. */
export class Mailboxes {
  readonly #scope: Scope;

  /** @internal */
  constructor(scope: Scope) {
    scope.connection.need('mailboxes');
    this.#scope = scope;
  }

  /** The mailboxes that have messages, ordered by name, at one revision. */
  list(options: { prefix?: string } & Abortable = {}): Results<MailboxStatus> {
    return resultsOf(() => {
      const { scope, prefix } = this.#scope.forCall(options, { prefix: text });
      return pages(async (page) => {
        const { mailboxes, nextCursor } = await scope.call(method.list, { prefix, page });
        return { items: mailboxes.map(statusOf), nextCursor };
      }, scope);
    });
  }

  /** Replaces the settings of all mailboxes that have none of their own, and returns the revision. */
  async configure(settings: MailboxSettings, options: Abortable = {}): Promise<bigint> {
    const request = { settings: members(settings, SETTINGS) };
    return (await this.#scope.until(options).call(method.configure, request)).revision;
  }

  /** The settings of all mailboxes that have none of their own. */
  async settings(options: Abortable = {}): Promise<MailboxSettings> {
    return settingsOf(expected((await this.#scope.until(options).call(method.show, {})).settings));
  }

  /** The messages to a receiver, from a sender, or both, as they arrive and go. A watch claims nothing. */
  watch(options: WatchMessagesOptions): Watch<Message> {
    const { to, from, ...start } = members(options, { ...WATCH, to: nonEmptyText, from: nonEmptyText });
    if (to === undefined && from === undefined) throw invalid('to', 'must be given, unless from is');
    return new Watch(this.#scope, {
      ...start,
      what: { case: 'mailbox', value: { to, from } },
      convert: ({ case: kind, value }, revision) =>
        kind === 'message'
          ? changeOf({ ...value, key: value.id, revision }, (stored) => messageOf(stored, this.#scope))
          : undefined,
    });
  }
}

/**
 * The messages to one receiver. `for await` claims one after the other, until the store is closed.
 *
 * A call that names a lost claim throws `NotFound` of the kind `claim`, and changes nothing.
 */
export class Mailbox implements AsyncIterable<Delivery> {
  readonly name: string;
  readonly #scope: Scope;
  readonly #claiming: { claimMs?: bigint; lease?: bigint };

  /** @internal */
  constructor(scope: Scope, name: string, options: ConsumerOptions) {
    scope.connection.need('mailboxes');
    this.name = nonEmptyText(name, 'mailbox');
    this.#scope = scope;
    this.#claiming = members(options, { claimMs: positive, lease });
  }

  /** Sends a message from this mailbox's owner to another. Throws `QuotaExceeded` if that is full and refuses senders. */
  async send(to: string, content: Uint8Array | string, options: SendOptions & Abortable = {}): Promise<Sent> {
    const { signal: stop, ...rest } = members(options, { ...SEND, signal });
    const message = { ...rest, to: nonEmptyText(to, 'to'), content: bytes(content, 'content') };
    return expected((await this.sendMany([message], { signal: stop }))[0]);
  }

  /** Sends up to 1,000 messages from this mailbox's owner, all or none, in this order. */
  async sendMany(messages: readonly OutgoingMessage[], options: AbortableOrIndex = {}): Promise<Sent[]> {
    const request = { messages: this.#outgoing(messages, 'messages') };
    return sentOf(await this.#scope.until(options).call(method.send, request), this.#scope);
  }

  /** Claims the next message; `undefined` if none comes within `waitMs`. */
  async next(options: ReceiveOptions = {}): Promise<Delivery | undefined> {
    return (await this.receive(1, options))[0];
  }

  /** Claims up to `maxMessages` (1 to 1,000). Returns as soon as there is one, or with none after `waitMs`. */
  async receive(maxMessages: number, options: ReceiveOptions = {}): Promise<Delivery[]> {
    between(1, 1_000)(maxMessages, 'maxMessages');
    const { waitMs = Infinity, signal: stop } = members(options, { waitMs: nonNegative, signal });
    const endAt = performance.now() + waitMs;
    let leftMs = waitMs;
    for (;;) {
      const deliveries = await this.#poll(maxMessages, Math.min(leftMs, POLL_MS), stop);
      leftMs = Math.round(endAt - performance.now());
      if (deliveries.length > 0 || leftMs <= 0)
        return deliveries.map((fields) => new Delivery(this, fields, this.#scope));
    }
  }

  /** Claims one message after the other. The loop ends without an error with the signal, or when the store is closed. */
  async *deliveries(options: { signal?: AbortSignal } = {}): AsyncGenerator<Delivery, void> {
    const checked = members(options, { signal });
    try {
      for (;;) yield* await this.receive(1, checked);
    } catch (error) {
      if (!checked.signal?.aborted && !this.#scope.connection.isClosed) throw error;
    }
  }

  [Symbol.asyncIterator](): AsyncIterator<Delivery, void> {
    return this.deliveries();
  }

  /** Deletes up to 1,000 claimed messages, and sends those of `send`, all in one transaction. */
  async ack(deliveries: readonly Delivery[], options: AckOptions = {}): Promise<Acknowledged> {
    const { scope, send } = this.#scope.forCall(options, {
      send: (value, argument) => this.#outgoing(value, argument),
    });
    const answer = await scope.call(method.ack, { ...this.#claims(deliveries), send });
    return scope.result({ revision: answer.revision, sent: sentOf(answer, scope) });
  }

  /** Gives claimed messages back, to be delivered again, and returns the revision. */
  async nack(deliveries: readonly Delivery[], options: NackOptions = {}): Promise<bigint> {
    const { scope, delayMs = 0, reason } = this.#scope.forCall(options, { delayMs: nonNegative, reason: text });
    const request = { ...this.#claims(deliveries), delayMs: BigInt(delayMs), reason };
    return (await scope.call(method.nack, request)).revision;
  }

  /** Makes claimed messages dead letters, and returns the revision. */
  async reject(deliveries: readonly Delivery[], reason: string, options: Abortable = {}): Promise<bigint> {
    const request = { ...this.#claims(deliveries), deadLetter: true, reason: text(reason, 'reason') };
    return (await this.#scope.until(options).call(method.nack, request)).revision;
  }

  /** Lets claims last for `claimMs` from now; without it, as long as a new claim would. Returns the revision. */
  async extend(deliveries: readonly Delivery[], options: MailboxOptions & Abortable = {}): Promise<bigint> {
    const { scope, claimMs = this.#claiming.claimMs } = this.#scope.forCall(options, { claimMs: positive });
    return (await scope.call(method.extend, { ...this.#claims(deliveries), claimMs })).revision;
  }

  /** The dead letters, in the order of their arrival, at one revision. */
  deadLetters(options: Abortable = {}): Results<DeadLetter> {
    return resultsOf(() => {
      const scope = this.#scope.until(options);
      return pages(async (page) => {
        const { deadLetters, nextCursor } = await scope.call(method.listDeadLetters, { mailbox: this.name, page });
        const items = deadLetters.map((letter) => ({
          message: messageOf(letter, scope),
          deliveryCount: letter.deliveryCount,
          reason: letter.reason,
        }));
        return { items, nextCursor };
      }, scope);
    });
  }

  /** Puts up to 1,000 dead letters back into the queue, all or none, and returns their number. */
  async redrive(ids: readonly string[], options: AbortableOrIndex = {}): Promise<number> {
    const checked = listOf(text)(ids, 'ids');
    const scope = this.#scope.until(options);
    return checked.length === 0 ? 0 : this.#redrive(checked, scope);
  }

  /** Puts all dead letters back, in as many transactions as that takes, and returns their number. */
  async redriveAll(options: Abortable = {}): Promise<number> {
    const scope = this.#scope.until(options);
    // Consumers may reject them again at once, so this cannot go on until none is left.
    const { status } = await scope.call(method.show, { mailbox: this.name, read: LINEARIZABLE });
    const { deadLetters } = expected(status);
    let total = 0;
    while (total < deadLetters) {
      const count = await this.#redrive([], scope);
      if (count === 0) break;
      total += count;
    }
    return total;
  }

  /** Replaces the settings of the mailbox, and returns the revision. */
  async configure(settings: MailboxSettings, options: Abortable = {}): Promise<bigint> {
    const request = { mailbox: this.name, settings: members(settings, SETTINGS) };
    return (await this.#scope.until(options).call(method.configure, request)).revision;
  }

  /** The settings that apply: the mailbox's own, or else those of all mailboxes. */
  async settings(options: Abortable = {}): Promise<MailboxSettings> {
    return settingsOf(expected((await this.#scope.until(options).call(method.show, { mailbox: this.name })).settings));
  }

  /** How many messages the mailbox has, and how old they are. */
  async status(options: Abortable = {}): Promise<MailboxStatus> {
    return statusOf(expected((await this.#scope.until(options).call(method.show, { mailbox: this.name })).status));
  }

  /** Makes one call, which may return empty before `waitMs` is over. Its retries have the same `requestId`. */
  async #poll(maxMessages: number, waitMs: number, stop: AbortSignal | undefined): Promise<DeliveryMessage[]> {
    const mailbox = this.name;
    const [requestId] = crypto.getRandomValues(new BigUint64Array(1));
    const request = { mailbox, maxMessages, waitMs: BigInt(waitMs), ...this.#claiming, requestId };
    const answer = await this.#scope.connection.interruptible(() => this.#scope.call(method.receive, request), {
      signals: stop ? [stop] : [],
      undo: async ({ deliveries }) => {
        if (deliveries.length === 0) return;
        const claims = deliveries.map(({ message, token }) => ({ id: message?.id, token }));
        const nack = create(method.nack.input, { mailbox, claims, reason: 'the consumer had stopped waiting' });
        // Directly on the backend, since the store may be closing.
        await this.#scope.connection.backend.call(method.nack, nack);
      },
    });
    return answer.deliveries;
  }

  async #redrive(ids: string[], scope: Scope): Promise<number> {
    return Number((await scope.call(method.redrive, { mailbox: this.name, ids })).count);
  }

  #claims(deliveries: unknown): { mailbox: string; claims: Claim[] } {
    return { mailbox: this.name, claims: listOf(claimOf)(deliveries, 'deliveries') };
  }

  #outgoing(messages: unknown, argument: string) {
    return listOf((given, item) => {
      const { to, content, id, dedupKey } = members(given, { ...SEND, to: nonEmptyText, content: bytes }, item);
      const message = { id, from: this.name, to: required(to, `${item}.to`) };
      return { message: { ...message, content: required(content, `${item}.content`) }, dedupKey };
    })(messages, argument);
  }
}

interface Claim {
  id: string;
  token: bigint;
}

/** A message that you have claimed. Unless you settle it, it is delivered again when the claim runs out. */
export class Delivery {
  readonly message: Message;
  /** How often the message was delivered, with this time: 1 at first. */
  readonly deliveryCount: number;
  /** For how long the claim lasted when the message was received. */
  readonly claimMs: number;
  /** @internal */
  readonly claim: Claim;
  readonly #mailbox: Mailbox;

  /** @internal */
  constructor(mailbox: Mailbox, fields: DeliveryMessage, scope: Scope) {
    this.message = messageOf(fields, scope);
    this.deliveryCount = fields.deliveryCount;
    this.claimMs = Number(fields.claimMs);
    this.claim = scope.result({ id: this.message.id, token: fields.token });
    this.#mailbox = mailbox;
  }

  /** Deletes the message, and sends those of `send` in the same transaction. */
  ack(options: AckOptions = {}): Promise<Acknowledged> {
    return this.#mailbox.ack([this], options);
  }

  /** Deletes the message and sends another in the same transaction, so that the hop happens exactly once. */
  async forward(to: string, content: Uint8Array | string, options: SendOptions & Abortable = {}): Promise<Sent> {
    const { signal: stop, ...rest } = members(options, { ...SEND, signal });
    const message = { ...rest, to: nonEmptyText(to, 'to'), content: bytes(content, 'content') };
    return expected((await this.ack({ send: [message], signal: stop })).sent[0]);
  }

  /** Gives the message back, to be delivered again. */
  nack(options: NackOptions = {}): Promise<bigint> {
    return this.#mailbox.nack([this], options);
  }

  /** Makes the message a dead letter. */
  reject(reason: string, options: Abortable = {}): Promise<bigint> {
    return this.#mailbox.reject([this], reason, options);
  }

  /** Lets the claim last for `claimMs` from now; without it, as long as a new claim would. */
  extend(options: MailboxOptions & Abortable = {}): Promise<bigint> {
    return this.#mailbox.extend([this], options);
  }
}

function claimOf(value: unknown, argument: string): Claim {
  if (value instanceof Delivery) return value.claim;
  throw invalid(argument, `must be a delivery that a mailbox has returned, not ${kindOf(value)}`);
}

function messageOf(stored: Pick<GetMessageResponse, 'message' | 'version'>, scope: Scope): Message {
  const { id, from, to, content, large, timestamp } = expected(stored.message);
  const arrivedAt = new Date(Number(expected(stored.version).updatedAtMs));
  // A copy, so that it is a plain `Uint8Array` on every backend, and does not keep the whole answer in memory.
  return scope.result({ id, from, to, ...(!large && { content: new Uint8Array(content) }), timestamp, arrivedAt });
}

function sentOf({ sent, revision }: { sent: SentMessage[]; revision: bigint }, scope: Scope): Sent[] {
  return sent.map(({ id, duplicate }) => scope.result({ id, duplicate, revision }));
}

function statusOf(status: StatusMessage): MailboxStatus {
  return {
    mailbox: status.mailbox,
    depth: Number(status.depth),
    ready: Number(status.ready),
    claimed: Number(status.claimed),
    delayed: Number(status.delayed),
    deadLetters: Number(status.deadLetters),
    oldestAgeMs: Number(status.oldestAgeMs),
  };
}

function settingsOf(stored: SettingsMessage): MailboxSettings {
  const settings: MailboxSettings = { whenFull: stored.whenFull === WhenFull.REFUSE ? 'refuse' : 'dropOldest' };
  for (const name of ['maxMessages', 'maxAgeMs', 'maxDeliveries', 'claimMs', 'dedupWindowMs'] as const) {
    if (stored[name] !== undefined) settings[name] = Number(stored[name]);
  }
  return settings;
}
