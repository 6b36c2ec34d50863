// Mailboxes: the messages to one receiver, as a work queue.

import { Consumer, type PrefetchOptions } from './consumer.js';
import { DeliveryTransaction } from './delivery-transaction.js';
import { envelopeFields, envelopeOf, HOP, type Envelope, type HopOptions } from './envelope.js';
import { expected, invalid, isConflict } from './errors.js';
import {
  Mailbox as Service,
  MailboxSettings_WhenFull as WhenFull,
  MailboxSettingsSchema,
  type Delivery as DeliveryMessage,
  type MailboxSettings as SettingsMessage,
  type MailboxStatus as StatusMessage,
  type Subscription as SubscriptionMessage,
} from './generated/meshstore/v1/mailbox_pb.js';
import {
  between,
  type Checked,
  bytes,
  callback,
  flag,
  kindOf,
  listOf,
  members,
  nonEmptyText,
  nonNegative,
  oneOf,
  positive,
  required,
  signal,
  text,
  uint32,
} from './input.js';
import type { Lease } from './leases.js';
import {
  commit,
  FORWARD,
  mailOf,
  outgoingMail,
  publicationOf,
  PUBLISH,
  publishedMail,
  replyOf,
  SEND,
  type ForwardOptions,
  type Mail,
  type OutgoingMessage,
  type Publication,
  type PublishOptions,
  type SendOptions,
  type Sent,
} from './mail.js';
import { messageTraceOf, type MessageTrace } from './message-trace.js';
import { pages, resultsOf } from './pages.js';
import { BATCH_LIMIT, closable, longPoll, Receiver, type Claim } from './receiver.js';
import {
  isReplyAddress,
  REQUEST,
  sendRequest,
  type Reply,
  type ReplyOptions,
  type RequestOptions,
} from './request-reply.js';
import { lease, LINEARIZABLE, updateMask } from './requests.js';
import { runSettings, type Handler, type RunOptions } from './run/options.js';
import { Runner } from './run/runner.js';
import { transactionId, type Scope } from './scope.js';
import { traceOf } from './trace.js';
import { Transactions } from './transactions.js';
import type { Abortable, AbortableOrIndex, Results, TransactionOptions } from './types.js';
import type { Signals } from './waiting.js';
import { changeOf, Watch, WATCH, type WatchOptions } from './watch.js';

const { method } = Service;

const DEFAULT_PREFETCH = 64;
/** The most messages in a batch of a run, unless more handlers are free. */
const RUN_PREFETCH = 256;

export interface Message {
  id: string;
  from: string;
  to: string;
  /** A delivery always has it. In watches and lists of dead letters, it is absent if it exceeds 1 MiB. */
  content?: Uint8Array;
  /** In whatever unit the sender uses; milliseconds since 1970 if the store has set it. */
  timestamp: bigint;
  arrivedAt: Date;
  envelope: Envelope;
}

/** A claimed message to pass on, with its id, content and envelope. */
export interface Relay extends HopOptions {
  delivery: Delivery;
  to: string;
}

export interface Acknowledged {
  revision: bigint;
  /** One for each message of `send`. */
  sent: Sent[];
  /** One for each message of `relay`, if that was given. */
  relayed?: Sent[];
  /** One for each publication of `publish`, if that was given. */
  published?: Sent[];
}

export interface MailboxOptions {
  /** How long claims last. Default: the mailbox's `claimMs` setting. */
  claimMs?: number;
}

export interface ConsumerOptions extends MailboxOptions {
  /** Claims also end when this lease does. */
  lease?: Lease | bigint;
}

export interface ReceiveOptions {
  /** How long to wait for a message. Default: waits indefinitely. */
  waitMs?: number;
  /**
   * Ends the wait: the call throws the signal's reason.
   *
   * Closing the store also makes the call throw. Either way, a message that the pending request has claimed is released without
   * counting as a delivery.
   */
  signal?: AbortSignal;
}

export interface AckOptions extends Abortable {
  /** Messages that are sent in the same transaction. */
  send?: readonly OutgoingMessage[];
  /** Acknowledged messages to forward in the same transaction, after `send`. */
  relay?: readonly Relay[];
  /** Publications that are made in the same transaction, after `relay`. */
  publish?: readonly Publication[];
}

export interface NackOptions extends Abortable {
  /** Delays redelivery by this many milliseconds. Later messages overtake the delayed ones. */
  delayMs?: number;
  /** The reason, which is recorded as the last error of the messages. */
  reason?: string;
}

export interface RedriveOptions extends Abortable {
  /** The mailbox that gets the messages, with their ids and origins. Default: this one. */
  to?: string;
}

export interface SubscribeOptions extends Abortable {
  /** The subscription ends when this lease does. Without a lease, the subscription is durable. */
  lease?: Lease | bigint;
  /** The mailbox misses publications while it holds at least this many messages. Default: 100,000. */
  maxPending?: number;
}

export interface Subscription {
  mailbox: string;
  subject: string;
  /** The id of the lease with which it ends. Absent if it is durable. */
  lease?: bigint;
  /** If absent, the default of 100,000 applies. */
  maxPending?: number;
}

/** A message that is no longer delivered. */
export interface DeadLetter {
  message: Message;
  /** Short for `message.envelope`. */
  envelope: Envelope;
  deliveryCount: number;
  reason: string;
}

/** `configure` changes only the settings that are present. In a result, an absent one means no limit, or the default. */
export interface MailboxSettings {
  /** The maximum number of messages, including dead letters. */
  maxMessages?: number;
  /** Default: `refuse`. */
  whenFull?: 'dropOldest' | 'refuse';
  /** Messages are deleted this many milliseconds after they arrive. */
  maxAgeMs?: number;
  /** A message becomes a dead letter after this many unacknowledged deliveries. */
  maxDeliveries?: number;
  /** How long a claim lasts unless the consumer says otherwise. Default: 30,000. */
  claimMs?: number;
  /** How long a `dedupKey` is remembered. Default: 120,000. */
  dedupWindowMs?: number;
}

export interface MailboxStatus {
  mailbox: string;
  /** The number of messages, excluding dead letters: the sum of `ready`, `claimed` and `delayed`. */
  depth: number;
  ready: number;
  claimed: number;
  delayed: number;
  deadLetters: number;
  /** How long ago the oldest ready or claimed message arrived; 0 if there is none. */
  oldestAgeMs: number;
  /** How many of the `delayed` messages are waiting for an earlier message with the same ordering key. */
  blocked: number;
  discarded: DiscardedMail;
}

/** Counters of the messages that no consumer will get. */
export interface DiscardedMail {
  /** Deleted because the mailbox had more than `maxMessages`. */
  dropped: number;
  /** Deleted because of their own `ttlMs`, or the mailbox's `maxAgeMs`. */
  expired: number;
  /** Publications that were not stored because the mailbox was full, or its node was removed. */
  missed: number;
}

/** At least one of `to` and `from` must be given. */
export interface WatchMessagesOptions extends WatchOptions {
  to?: string;
  from?: string;
}

const batchSize = between(1, BATCH_LIMIT);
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

  /** The mailboxes that have messages or have discarded some, ordered by name, at one revision. */
  list(options: { prefix?: string } & Abortable = {}): Results<MailboxStatus> {
    return resultsOf(() => {
      const { scope, prefix } = this.#scope.forCall(options, { prefix: text });
      return pages(async (page) => {
        const { mailboxes, nextCursor } = await scope.call(method.list, { prefix, page, withDiscards: true });
        return { items: mailboxes.map(statusOf), nextCursor };
      }, scope);
    });
  }

  /** Where a message is and why, or why it was discarded. For the id of a publication, it shows each copy. */
  async trace(id: string, options: Abortable = {}): Promise<MessageTrace> {
    const scope = this.#scope.until(options);
    return messageTraceOf(await scope.call(method.trace, { id: nonEmptyText(id, 'id') }), scope);
  }

  /** Like `Mailbox.configure`, for the common settings that all mailboxes inherit. */
  async configure(settings: MailboxSettings, options: Abortable = {}): Promise<bigint> {
    const request = settingsChange(settings);
    return (await this.#scope.until(options).call(method.configure, request)).revision;
  }

  /** The common settings, which all mailboxes inherit. */
  async settings(options: Abortable = {}): Promise<MailboxSettings> {
    return settingsOf(expected((await this.#scope.until(options).call(method.show, {})).settings));
  }

  /** The subscriptions of all mailboxes, ordered by mailbox and subject, at one revision. */
  subscriptions(options: Abortable = {}): Results<Subscription> {
    return resultsOf(() => subscriptionPages(this.#scope.until(options)));
  }

  /** Watches the messages to a receiver, from a sender, or both, as they arrive and are removed. Claims nothing. */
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
  readonly #receiver: Receiver;

  /** @internal */
  constructor(scope: Scope, name: string, options: ConsumerOptions) {
    scope.connection.need('mailboxes');
    this.name = nonEmptyText(name, 'mailbox');
    this.#scope = scope;
    this.#receiver = new Receiver(scope, this.name, members(options, { claimMs: positive, lease }));
  }

  /**
   * Sends a message from this mailbox's owner to another mailbox. Throws `QuotaExceeded` if the target is full and
   * refuses senders.
   *
   * The content can have 64 MiB, or 1 MiB with a `dedupKey` or in a browser.
   */
  async send(to: string, content: Uint8Array | string, options: SendOptions & Abortable = {}): Promise<Sent> {
    const { scope, ...checked } = this.#scope.forCall(options, SEND);
    const mail = mailOf(this.name, nonEmptyText(to, 'to'), bytes(content, 'content'), checked);
    return expected((await commit({ mail: [mail] }, scope)).sent[0]);
  }

  /** Sends up to 1,000 messages from this mailbox's owner, all or none, in this order. */
  async sendMany(messages: readonly OutgoingMessage[], options: AbortableOrIndex = {}): Promise<Sent[]> {
    const mail = listOf((message, item) => outgoingMail(this.name, message, item))(messages, 'messages');
    return (await commit({ mail }, this.#scope.until(options))).sent;
  }

  /**
   * Sends a request from this mailbox's owner, and waits for the reply. The request is sent once, even if the leader
   * changes. This mailbox needs no consumer.
   *
   * Throws `NotFound` of the kind `consumer` if nobody serves `to`, `Refused` if the handler has failed, and
   * `DeadlineExceeded` on timeout. Unless that error has `mayHaveApplied`, the request was withdrawn, and no reply to
   * it has succeeded or will.
   *
   * With `mayHaveApplied`, or after an aborted signal, the request may still be handled until it expires. The same
   * holds after the store is closed, which makes this call throw `OutcomeUnknown`.
   */
  async request(to: string, content: Uint8Array | string, options: RequestOptions = {}): Promise<Reply> {
    const { scope, timeoutMs, dedupKey, ...envelope } = this.#scope.forCall(options, REQUEST);
    const request = { from: this.name, to: nonEmptyText(to, 'to'), content: bytes(content, 'content') };
    return sendRequest({ ...request, dedupKey, ...envelopeFields(envelope) }, scope, timeoutMs);
  }

  /**
   * Publishes a message to every mailbox that subscribes to the subject. With `transactionId`, it does so on commit.
   */
  async publish(
    subject: string,
    content: Uint8Array | string,
    options: PublishOptions & { transactionId?: string } & Abortable = {},
  ): Promise<Sent> {
    return this.#scope.connection.writes.trackThrowing(options?.transactionId, async () => {
      const { scope, transactionId: id, ...checked } = this.#scope.forCall(options, { ...PUBLISH, transactionId });
      const mail = publicationOf(this.name, nonEmptyText(subject, 'subject'), bytes(content, 'content'), checked);
      const { sent } = await commit({ mail: [mail] }, scope.with({ transactionId: id }));
      return expected(sent[0]);
    });
  }

  /**
   * Subscribes to a subject, in which the token `*` matches any one token, and a final `>` one or more. It replaces a subscription
   * to the same subject. Returns the revision after which publications arrive.
   */
  async subscribe(subject: string, options: SubscribeOptions = {}): Promise<bigint> {
    const { scope, ...terms } = this.#scope.forCall(options, { lease, maxPending: positive });
    const subscription = { mailbox: this.name, subject: nonEmptyText(subject, 'subject'), ...terms };
    return (await scope.call(method.subscribe, { subscription })).revision;
  }

  /** Ends a subscription, and returns the revision. Messages that have arrived stay. Throws `NotFound` if there is none. */
  async unsubscribe(subject: string, options: AbortableOrIndex = {}): Promise<bigint> {
    const request = { mailbox: this.name, subject: nonEmptyText(subject, 'subject') };
    return (await this.#scope.until(options).call(method.unsubscribe, request)).revision;
  }

  /** The subscriptions of the mailbox, ordered by subject, at one revision. */
  subscriptions(options: Abortable = {}): Results<Subscription> {
    return resultsOf(() => subscriptionPages(this.#scope.until(options), this.name));
  }

  /**
   * Passes each message to a handler, riding out outages, until the signal is aborted or the store is closed. When the
   * handler returns, its message is acknowledged, unless the handler has already settled it. If the handler throws, the
   * message is retried, and eventually becomes a dead letter. After `TransactionAborted` or `Conflict`, the handler is
   * called again at once, which is no failed attempt.
   *
   * Messages are prefetched and acknowledged in batches, as by a `consumer`.
   *
   * Throws `InvalidArgument`, `Unauthenticated` or `PermissionDenied` at the start, and `LockLost` or `NotFound` if the
   * mailbox uses a lock or a lease that has ended.
   *
   * Later credential or permission errors only degrade the run. The run is also degraded while all handlers are still
   * running after their timeout. A handler's errors go to `console.warn`.
   */
  async run(handler: Handler, options: RunOptions = {}): Promise<void> {
    callback(handler, 'handler');
    const settings = runSettings(options, this.name);
    this.#scope.connection.checkOpen();
    await new Runner(this.#receiver, this.consumer({ prefetch: RUN_PREFETCH }), handler, settings).run();
  }

  /** Claims the next message; `undefined` if none comes within `waitMs`. */
  async next(options: ReceiveOptions = {}): Promise<Delivery | undefined> {
    return (await this.receive(1, options))[0];
  }

  /** Claims up to `maxMessages` (1 to 1,000). Returns as soon as there is one, or with none after `waitMs`. */
  async receive(maxMessages: number, options: ReceiveOptions = {}): Promise<Delivery[]> {
    batchSize(maxMessages, 'maxMessages');
    const { waitMs = Infinity, signal: stop } = members(options, { waitMs: nonNegative, signal });
    return this.#receive(maxMessages, waitMs, stop ? [stop] : []);
  }

  /** Claims messages one at a time. The loop ends without an error when the signal aborts or the store closes. */
  deliveries(options: { signal?: AbortSignal } = {}): AsyncGenerator<Delivery, void> {
    return closable((closed) => this.#loop(options, closed));
  }

  [Symbol.asyncIterator](): AsyncIterator<Delivery, void> {
    return this.deliveries();
  }

  /** A consumer that claims and acknowledges in batches, for a handler that takes one message at a time. */
  consumer(options: PrefetchOptions = {}): Consumer {
    const { prefetch = DEFAULT_PREFETCH } = members(options, { prefetch: batchSize });
    return new Consumer(this.#receiver, prefetch, (fields) => new Delivery(this, fields, this.#scope));
  }

  /** Deletes up to 1,000 claimed messages, and sends, relays and publishes others, all in one transaction. */
  async ack(deliveries: readonly Delivery[], options: AckOptions = {}): Promise<Acknowledged> {
    const {
      scope,
      send = [],
      relay,
      publish,
    } = this.#traced(deliveries).forCall(options, {
      send: listOf((message, item) => outgoingMail(this.name, message, item)),
      relay: listOf((message, item) => relayedMail(this.name, message, item)),
      publish: listOf((message, item) => publishedMail(this.name, message, item)),
    });
    const mail = [...send, ...(relay ?? []), ...(publish ?? [])];
    const { sent: results, revision } = await settle(deliveries, commit({ ...this.#claims(deliveries), mail }, scope));
    const sent = results.splice(0, send.length);
    const relayed = relay && results.splice(0, relay.length);
    const published = publish && results;
    return scope.result({ revision, sent, ...(relayed && { relayed }), ...(published && { published }) });
  }

  /** Gives claimed messages back, to be delivered again, and returns the revision. */
  async nack(deliveries: readonly Delivery[], options: NackOptions = {}): Promise<bigint> {
    const {
      scope,
      delayMs = 0,
      reason,
    } = this.#traced(deliveries).forCall(options, { delayMs: nonNegative, reason: text });
    const request = { ...this.#claims(deliveries), delayMs: BigInt(delayMs), reason };
    return (await settle(deliveries, scope.call(method.nack, request))).revision;
  }

  /** Makes claimed messages dead letters, and returns the revision. */
  async reject(deliveries: readonly Delivery[], reason: string, options: Abortable = {}): Promise<bigint> {
    const request = { ...this.#claims(deliveries), deadLetter: true, reason: text(reason, 'reason') };
    const scope = this.#traced(deliveries).until(options);
    return (await settle(deliveries, scope.call(method.nack, request))).revision;
  }

  /** Extends claims to `claimMs` from now (default: the duration of a new claim). Returns the revision. */
  async extend(deliveries: readonly Delivery[], options: MailboxOptions & Abortable = {}): Promise<bigint> {
    const { scope, claimMs = this.#receiver.terms.claimMs } = this.#traced(deliveries).forCall(options, {
      claimMs: positive,
    });
    return (await scope.call(method.extend, { ...this.#claims(deliveries), claimMs })).revision;
  }

  /** The dead letters, in the order of their arrival, at one revision. */
  deadLetters(options: Abortable = {}): Results<DeadLetter> {
    return resultsOf(() => {
      const scope = this.#scope.until(options);
      return pages(async (page) => {
        const { deadLetters, nextCursor } = await scope.call(method.listDeadLetters, { mailbox: this.name, page });
        const items = deadLetters.map((letter) => {
          const message = messageOf(letter, scope);
          return { message, envelope: message.envelope, deliveryCount: letter.deliveryCount, reason: letter.reason };
        });
        return { items, nextCursor };
      }, scope);
    });
  }

  /** Puts up to 1,000 dead letters back into the queue, all or none, and returns their number. */
  async redrive(ids: readonly string[], options: RedriveOptions | number = {}): Promise<number> {
    const checked = listOf(text)(ids, 'ids');
    const { scope, to } = this.#scope.forCall(typeof options === 'number' ? {} : options, { to: nonEmptyText });
    return checked.length === 0 ? 0 : this.#redrive(checked, to, scope);
  }

  /** Puts all dead letters back, in as many transactions as that takes, and returns their number. */
  async redriveAll(options: RedriveOptions = {}): Promise<number> {
    const { scope, to } = this.#scope.forCall(options, { to: nonEmptyText });
    // Stop at the current count: consumers may reject the messages again at once, so the loop might never end.
    const { status } = await scope.call(method.show, { mailbox: this.name, read: LINEARIZABLE });
    const { deadLetters } = expected(status);
    let total = 0;
    while (total < deadLetters) {
      const count = await this.#redrive([], to, scope);
      if (count === 0) break;
      total += count;
    }
    return total;
  }

  /**
   * Deletes the messages that the mailbox has now, in any state and in as many transactions as that takes. Returns their number.
   *
   * With `deadLettersOnly`, it deletes only the dead letters.
   */
  async purge(options: { deadLettersOnly?: boolean } & Abortable = {}): Promise<number> {
    const { scope, deadLettersOnly } = this.#scope.forCall(options, { deadLettersOnly: flag });
    let untilRevision = 0n;
    let total = 0;
    for (;;) {
      const response = await scope.call(method.purge, { mailbox: this.name, deadLettersOnly, untilRevision });
      if (response.count === 0n) return total;
      total += Number(response.count);
      untilRevision = response.untilRevision;
    }
  }

  /** Changes the given settings, and returns the revision. `{}` resets all, so that the mailbox inherits them. */
  async configure(settings: MailboxSettings, options: Abortable = {}): Promise<bigint> {
    const request = { mailbox: this.name, ...settingsChange(settings) };
    return (await this.#scope.until(options).call(method.configure, request)).revision;
  }

  /** The effective settings: each is the mailbox's own, or else the common one. */
  async settings(options: Abortable = {}): Promise<MailboxSettings> {
    return settingsOf(expected((await this.#scope.until(options).call(method.show, { mailbox: this.name })).settings));
  }

  /** How many messages the mailbox has, and how old they are. */
  async status(options: Abortable = {}): Promise<MailboxStatus> {
    return statusOf(expected((await this.#scope.until(options).call(method.show, { mailbox: this.name })).status));
  }

  async #receive(maxMessages: number, waitMs: number, signals: Signals): Promise<Delivery[]> {
    const batch = await longPoll(waitMs, (pollMs) => this.#receiver.receive({ maxMessages, waitMs: pollMs, signals }));
    return batch.map((fields) => new Delivery(this, fields, this.#scope));
  }

  async *#loop(options: unknown, closed: AbortSignal): AsyncGenerator<Delivery, void> {
    const { signal: stop } = members(options, { signal });
    const signals = stop ? [stop, closed] : [closed];
    try {
      for (;;) yield* await this.#receive(1, Infinity, signals);
    } catch (error) {
      if (!signals.some(({ aborted }) => aborted) && !this.#scope.connection.isClosed) throw error;
    }
  }

  async #redrive(ids: string[], to: string | undefined, scope: Scope): Promise<number> {
    const request = { mailbox: this.name, ids };
    const { count } = await (to
      ? scope.call(method.redriveTo, { ...request, to })
      : scope.call(method.redrive, request));
    return Number(count);
  }

  #claims(deliveries: unknown): { mailbox: string; claims: Claim[] } {
    return { mailbox: this.name, claims: listOf(checkDelivery)(deliveries, 'deliveries').map(({ claim }) => claim) };
  }

  /** The scope of a call for these deliveries. A call for a single delivery joins that message's trace. */
  #traced(deliveries: unknown): Scope {
    const [only, ...others] = listOf(checkDelivery)(deliveries, 'deliveries');
    return only && others.length === 0 ? withinTrace(this.#scope, only) : this.#scope;
  }
}

/** @internal What a handler has done with its delivery, so that a run does not settle it again. */
export interface Progress {
  /** Resolves after the calls that settle the message, which a handler may not have awaited. `undefined` before the first. */
  isSettled: Promise<boolean> | undefined;
  /** The transaction that is in progress. */
  transaction: Promise<unknown> | undefined;
  /** Whether the last transaction has lost a race. */
  hasConflict: boolean;
}

/**
 * A message that you have claimed. Unless you settle it, it is delivered again when the claim runs out.
 *
 * Its calls belong to the trace of its message, unless the store's `traceparent` function returns a span of your own.
 */
export class Delivery {
  readonly message: Message;
  /** Short for `message.envelope`. */
  readonly envelope: Envelope;
  /** How often the message has been delivered, including this delivery: 1 the first time. */
  readonly deliveryCount: number;
  /**
   * Like `deliveryCount`, without the deliveries that were lost in a prefetched batch. This is what counts towards `maxAttempts`
   * and `maxDeliveries`.
   */
  readonly attempt: number;
  /** The duration of the claim at the time the message was received. */
  readonly claimMs: number;
  /** @internal */
  readonly claim: Claim;
  readonly #mailbox: Mailbox;
  readonly #scope: Scope;
  readonly #hasEnvelope: boolean;
  readonly #isLarge: boolean;
  readonly #progress: Progress = { isSettled: undefined, transaction: undefined, hasConflict: false };

  /** @internal */
  constructor(mailbox: Mailbox, fields: DeliveryMessage, scope: Scope) {
    this.message = messageOf(fields, scope);
    this.envelope = this.message.envelope;
    this.deliveryCount = fields.deliveryCount;
    this.attempt = fields.deliveryCount - fields.excusedDeliveries;
    this.claimMs = Number(fields.claimMs);
    this.claim = scope.result({ id: this.message.id, token: fields.token });
    this.#mailbox = mailbox;
    this.#scope = scope;
    this.#hasEnvelope = fields.envelope !== undefined;
    this.#isLarge = fields.message?.large !== undefined;
  }

  /** @internal */
  get progress(): Progress {
    return this.#progress;
  }

  /** Whether the sender waits for a `reply` in `Mailbox.request`. */
  get isRequest(): boolean {
    const { replyTo } = this.envelope;
    return replyTo !== undefined && isReplyAddress(replyTo);
  }

  /** Deletes the message, and sends, relays and publishes in the same transaction. */
  ack(options: AckOptions = {}): Promise<Acknowledged> {
    return this.#mailbox.ack([this], options);
  }

  /**
   * Deletes the message and sends a reply to its `replyTo` in the same transaction. Throws `InvalidArgument` if it has none, and
   * `NotFound` of the kind `claim` also if a request has timed out.
   */
  async reply(content: Uint8Array | string, options: ReplyOptions = {}): Promise<Sent> {
    const { scope, headers } = this.#scope.forCall(options, { headers: HOP.headers });
    return this.#passOn(replyOf(this.#mailbox.name, this.envelope, bytes(content, 'content'), headers), scope);
  }

  /**
   * Runs `body` once, in a transaction that also acknowledges the message, so that its effects happen exactly once. Returns what
   * `body` returned. A request that gets no reply and is not relayed gets an empty reply.
   *
   * After `TransactionAborted` you still have the claim, and a run repeats its handler. Throws `NotFound` of the kind `claim` if
   * the claim is lost. Nothing is written in these cases, nor if `body` throws or one of its writes has failed.
   */
  async transaction<R>(body: (tx: DeliveryTransaction) => R, options: TransactionOptions = {}): Promise<Awaited<R>> {
    callback(body, 'body');
    const scope = withinTrace(this.#scope, this).until({ signal: options?.signal });
    const attempt: Promise<Awaited<R>> = new Transactions(scope).attempt(async (id): Promise<Awaited<R>> => {
      const tx = new DeliveryTransaction(scope.with({ transactionId: id }), this, this.#mailbox.name);
      const result = await body(tx);
      tx.acknowledge();
      // Not before, or a body that hangs would keep a run from settling the message after its timeout.
      void settle([this], attempt);
      return result;
    }, options);
    this.progress.transaction = attempt;
    try {
      return await attempt;
    } catch (error) {
      this.progress.hasConflict = isConflict(error);
      throw error;
    } finally {
      this.progress.transaction = undefined;
    }
  }

  /** Passes the message on under its id, with its envelope and its content of any size. The hop happens exactly once. */
  async relay(to: string, options: HopOptions & Abortable = {}): Promise<Sent> {
    const { scope, ...checked } = this.#scope.forCall(options, HOP);
    const mail = mailOf(this.#mailbox.name, nonEmptyText(to, 'to'), undefined, checked);
    return this.#passOn({ ...mail, forwards: this.claim.id }, scope);
  }

  /**
   * Deletes the message and sends another in the same transaction, so that the hop happens exactly once. The envelope is carried
   * on. `content` can exceed 1 MiB only if it is `message.content`; then the message also keeps its id.
   */
  async forward(
    to: string,
    content: Uint8Array | string | undefined,
    options: ForwardOptions & Abortable = {},
  ): Promise<Sent> {
    const { scope, ...checked } = this.#scope.forCall(options, FORWARD);
    const receiver = nonEmptyText(to, 'to');
    const replacesContent = !this.#isLarge || (content ?? this.message.content) !== this.message.content;
    const mail = mailOf(this.#mailbox.name, receiver, replacesContent ? bytes(content, 'content') : undefined, checked);
    if (replacesContent && !this.#hasEnvelope) return this.#passOn(mail, scope);
    return this.#passOn({ ...mail, forwards: this.claim.id, replacesContent }, scope);
  }

  /** Gives the message back, to be delivered again. */
  nack(options: NackOptions = {}): Promise<bigint> {
    return this.#mailbox.nack([this], options);
  }

  /** Makes the message a dead letter. */
  reject(reason: string, options: Abortable = {}): Promise<bigint> {
    return this.#mailbox.reject([this], reason, options);
  }

  /** Extends the claim to `claimMs` from now (default: the duration of a new claim). */
  extend(options: MailboxOptions & Abortable = {}): Promise<bigint> {
    return this.#mailbox.extend([this], options);
  }

  async #passOn(mail: Mail, scope: Scope): Promise<Sent> {
    const transaction = { mailbox: this.#mailbox.name, claims: [this.claim], mail: [mail] };
    const { sent } = await settle([this], commit(transaction, withinTrace(scope, this)));
    return expected(sent[0]);
  }
}

function checkDelivery(value: unknown, argument: string): Delivery {
  if (value instanceof Delivery) return value;
  throw invalid(argument, `must be a delivery that a mailbox has returned, not ${kindOf(value)}`);
}

/** Records the call that settles these deliveries, so that a run does not settle them again. */
function settle<R>(deliveries: readonly Delivery[], call: Promise<R>): Promise<R> {
  for (const { progress } of deliveries) {
    const earlier = progress.isSettled ?? false;
    progress.isSettled = call.then(
      () => true,
      () => earlier,
    );
  }
  return call;
}

function withinTrace(scope: Scope, { envelope }: Delivery): Scope {
  const trace = traceOf(envelope.headers);
  return trace ? scope.with({ trace }) : scope;
}

/** Checks a `Relay`. */
function relayedMail(from: string, given: unknown, item: string): Mail {
  const { delivery, to, ...options } = members(given, { ...HOP, delivery: checkDelivery, to: nonEmptyText }, item);
  const mail = mailOf(from, required(to, `${item}.to`), undefined, options);
  return { ...mail, forwards: required(delivery, `${item}.delivery`).claim.id };
}

/** Pages through the subscriptions of `mailbox`, or of all mailboxes if it is omitted. */
function subscriptionPages(scope: Scope, mailbox?: string): AsyncIterable<Subscription[]> {
  return pages(async (page) => {
    const { subscriptions, nextCursor } = await scope.call(method.listSubscriptions, { mailbox, page });
    return { items: subscriptions.map((stored) => scope.result(subscriptionOf(stored))), nextCursor };
  }, scope);
}

function subscriptionOf(stored: SubscriptionMessage): Subscription {
  return {
    mailbox: stored.mailbox,
    subject: stored.subject,
    ...(stored.lease > 0n && { lease: stored.lease }),
    ...(stored.maxPending > 0n && { maxPending: Number(stored.maxPending) }),
  };
}

function messageOf(stored: Pick<DeliveryMessage, 'message' | 'version' | 'envelope'>, scope: Scope): Message {
  const { id, from, to, content, large, timestamp } = expected(stored.message);
  const arrivedAt = new Date(Number(expected(stored.version).updatedAtMs));
  // Deliveries and dead letters have the envelope next to the message.
  const envelope = envelopeOf(stored.envelope ?? stored.message?.envelope);
  // A copy, so that it is a plain `Uint8Array` on every backend, and does not keep the whole response in memory.
  return scope.result({
    id,
    from,
    to,
    ...((!large || content.length > 0) && { content: new Uint8Array(content) }),
    timestamp,
    arrivedAt,
    envelope,
  });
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
    blocked: Number(status.blocked),
    discarded: {
      dropped: Number(status.discarded?.dropped ?? 0),
      expired: Number(status.discarded?.expired ?? 0),
      missed: Number(status.discarded?.missed ?? 0),
    },
  };
}

/** The fields of a request that changes the settings that are present. */
function settingsChange(change: MailboxSettings): { settings: Checked<typeof SETTINGS>; updateMask: string[] } {
  const settings = members(change, SETTINGS);
  return { settings, updateMask: updateMask(MailboxSettingsSchema, settings) };
}

function settingsOf(stored: SettingsMessage): MailboxSettings {
  const settings: MailboxSettings = {};
  if (stored.maxMessages !== undefined)
    settings.whenFull = stored.whenFull === WhenFull.REFUSE ? 'refuse' : 'dropOldest';
  for (const name of ['maxMessages', 'maxAgeMs', 'maxDeliveries', 'claimMs', 'dedupWindowMs'] as const) {
    if (stored[name] !== undefined) settings[name] = Number(stored[name]);
  }
  return settings;
}
