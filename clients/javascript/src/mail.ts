// Outgoing mail: messages and publications, the call that sends them, and their results.

import type { MessageInitShape } from '@bufbuild/protobuf';

import { ENVELOPE, envelopeFields, HOP, type Envelope, type EnvelopeOptions, type HopOptions } from './envelope.js';
import { invalid } from './errors.js';
import { Mailbox as Service, type MailSchema } from './generated/meshstore/v1/mailbox_pb.js';
import { bytes, members, nonEmptyText, required, text, type Checked } from './input.js';
import type { Claim } from './receiver.js';
import type { Scope } from './scope.js';

const { method } = Service;

export interface SendOptions extends EnvelopeOptions {
  /** If this sender has used the key for this receiver within the mailbox's `dedupWindowMs`, the message is dropped. */
  dedupKey?: string;
  /** Replaces any existing message with this id. Default: the store generates an id. */
  id?: string;
}

export interface OutgoingMessage extends SendOptions {
  to: string;
  /** Up to 1 MiB. A string is sent in UTF-8. */
  content: Uint8Array | string;
}

export interface ForwardOptions extends HopOptions, Pick<SendOptions, 'dedupKey' | 'id'> {}

export interface PublishOptions extends EnvelopeOptions {
  /** If this sender has used the key for this subject within the default `dedupWindowMs`, the publication is dropped. */
  dedupKey?: string;
}

export interface Publication extends PublishOptions {
  /** Tokens separated by dots, such as `orders.eu.paid`. */
  subject: string;
  /** Up to 1 MiB. A string is sent in UTF-8. */
  content: Uint8Array | string;
}

/** The result of sending or publishing a message. */
export interface Sent {
  /** The message's id. For a duplicate, the id of the original message. The ids of a publication's copies begin with it. */
  id: string;
  duplicate: boolean;
  revision: bigint;
  /** How many subscribers got a publication. */
  subscribers: number;
  /** How many subscribers missed it, because their mailboxes were full. */
  missed: number;
}

export type Mail = MessageInitShape<typeof MailSchema>;

/** Acknowledgements and mail that take effect together. */
interface MailTransaction {
  mailbox?: string;
  claims?: Claim[];
  mail: Mail[];
}

export const FORWARD = { ...HOP, dedupKey: text, id: text };
export const SEND = { ...ENVELOPE, dedupKey: text, id: text };
export const PUBLISH = { ...ENVELOPE, dedupKey: text };

/** Commits a mail transaction. `sent` has one result for each of its messages. */
export async function commit(transaction: MailTransaction, scope: Scope): Promise<{ revision: bigint; sent: Sent[] }> {
  const { receipts, revision } = await scope.call(method.commit, transaction);
  const sent = receipts.map(({ id, duplicate, subscribers, missed }) =>
    scope.result({ id, duplicate, revision, subscribers, missed }),
  );
  return { revision, sent };
}

export function mailOf(from: string, to: string, content: Uint8Array | undefined, options: Checked<typeof SEND>): Mail {
  const { id, dedupKey, ...envelope } = options;
  return { message: { id, from, to, content }, dedupKey, ...envelopeFields(envelope) };
}

export function publicationOf(
  from: string,
  subject: string,
  content: Uint8Array,
  options: Checked<typeof PUBLISH>,
): Mail {
  const { dedupKey, ...envelope } = options;
  return { message: { from, content }, dedupKey, ...envelopeFields({ ...envelope, subject }) };
}

/** The reply to a message with this envelope. */
export function replyOf(
  from: string,
  { replyTo, correlationId }: Envelope,
  content: Uint8Array,
  headers?: Record<string, string>,
): Mail {
  if (!replyTo) throw invalid('replyTo', 'is not set, so the sender of this message expects no reply');
  return mailOf(from, replyTo, content, { headers, ...(correlationId && { correlationId }) });
}

/** Checks an `OutgoingMessage`. */
export function outgoingMail(from: string, given: unknown, item: string): Mail {
  const { to, content, ...options } = members(given, { ...SEND, to: nonEmptyText, content: bytes }, item);
  return mailOf(from, required(to, `${item}.to`), required(content, `${item}.content`), options);
}

/** Checks a `Publication`. */
export function publishedMail(from: string, given: unknown, item: string): Mail {
  const { subject, content, ...options } = members(given, { ...PUBLISH, subject: nonEmptyText, content: bytes }, item);
  return publicationOf(from, required(subject, `${item}.subject`), required(content, `${item}.content`), options);
}
