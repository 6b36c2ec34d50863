// The transaction of a delivery, which acknowledges the message when it commits.

import { Collection } from './collection.js';
import { HOP, type HopOptions } from './envelope.js';
import { expected, refused } from './errors.js';
import { Mailbox as Service } from './generated/meshstore/v1/mailbox_pb.js';
import { bytes, members, nonEmptyText } from './input.js';
import { mailOf, publicationOf, PUBLISH, replyOf, SEND } from './mail.js';
import type { Mail, PublishOptions, SendOptions } from './mail.js';
import type { Delivery } from './mailbox.js';
import { Namespace } from './namespace.js';
import type { Scope } from './scope.js';
import type { ScopeOptions } from './types.js';
import { notCommitted } from './writes.js';

/**
 * The argument of the function in `Delivery.transaction`.
 *
 * Its mail is from the owner of the mailbox. Up to 1,000 messages are sent with the commit, which reports their errors.
 */
export class DeliveryTransaction {
  /** Pass this as the `transactionId` option to include other calls of the same store. */
  readonly transactionId: string;
  readonly #scope: Scope;
  readonly #delivery: Delivery;
  readonly #mailbox: string;
  readonly #mail: Mail[] = [];
  /** The error of all further mail, and of the commit. */
  #end: Error | undefined;

  /** @internal */
  constructor(scope: Scope, delivery: Delivery, mailbox: string) {
    this.transactionId = expected(scope.settings.transactionId);
    this.#scope = scope;
    this.#delivery = delivery;
    this.#mailbox = mailbox;
  }

  /** Like `Storage.namespace`, within the transaction. */
  namespace<T = unknown>(name = 'default', options: Omit<ScopeOptions, 'transactionId'> = {}): Namespace<T> {
    return new Namespace(this.#scope.forHandle(options), name);
  }

  /** Like `Storage.collection`, within the transaction. */
  collection<T extends object = Record<string, unknown>>(
    name: string,
    options: Omit<ScopeOptions, 'transactionId'> = {},
  ): Collection<T> {
    const { service = '' } = this.#scope.settings;
    return new Collection(this.#scope.forHandle(options), { service, collection: name });
  }

  /** Like `Mailbox.send`, on commit. */
  send(to: string, content: Uint8Array | string, options: SendOptions = {}): void {
    this.#add(() => mailOf(this.#mailbox, nonEmptyText(to, 'to'), copyOf(content), members(options, SEND)));
  }

  /** Like `Mailbox.publish`, on commit. */
  publish(subject: string, content: Uint8Array | string, options: PublishOptions = {}): void {
    this.#add(() =>
      publicationOf(this.#mailbox, nonEmptyText(subject, 'subject'), copyOf(content), members(options, PUBLISH)),
    );
  }

  /** Like `Delivery.reply`, on commit. */
  reply(content: Uint8Array | string, options: Pick<HopOptions, 'headers'> = {}): void {
    this.#add(() => {
      const { headers } = members(options, { headers: HOP.headers });
      return replyOf(this.#mailbox, this.#delivery.envelope, copyOf(content), headers);
    });
  }

  /** Like `Delivery.relay`, on commit. */
  relay(to: string, options: HopOptions = {}): void {
    this.#add(() => {
      const mail = mailOf(this.#mailbox, nonEmptyText(to, 'to'), undefined, members(options, HOP));
      return { ...mail, forwards: this.#delivery.claim.id };
    });
  }

  /** @internal Adds the acknowledgement and the mail to the batch that will commit. */
  acknowledge(): void {
    if (this.#end) throw this.#end;
    const { isRequest, envelope, claim } = this.#delivery;
    const isAnswered = this.#mail.some(({ forwards, message }) => forwards || message?.to === envelope.replyTo);
    if (isRequest && !isAnswered) this.reply('');
    this.#end = refused('the transaction has ended; add its mail within its function');
    const request = { mailbox: this.#mailbox, claims: [claim], mail: this.#mail };
    expected(this.#scope.connection.bufferOf(this.transactionId)).defer({ method: Service.method.commit, request });
  }

  /** Invalid mail counts as a failed write, even if the caller catches the error. */
  #add(build: () => Mail): void {
    if (this.#end) throw this.#end;
    try {
      this.#mail.push(build());
    } catch (error) {
      this.#end = notCommitted(error);
      throw error;
    }
  }
}

/** The caller may reuse its buffer before the commit. */
function copyOf(content: unknown): Uint8Array {
  return new Uint8Array(bytes(content, 'content'));
}
