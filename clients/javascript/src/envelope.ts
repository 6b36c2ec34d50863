// The envelope of a message: the options that set it, and how it is read.

import type { MessageInitShape } from '@bufbuild/protobuf';

import type { MailSchema } from './generated/meshstore/v1/mailbox_pb.js';
import type { Envelope as EnvelopeMessage } from './generated/meshstore/v1/mesh_pb.js';
import { between, nonEmptyText, nonNegative, object, positive, text, type Check, type Checked } from './input.js';
import { date } from './results.js';

/** A message's metadata. It is preserved when the message is forwarded. */
export interface Envelope {
  /**
   * If the sender was in a span, the headers include its W3C trace context, for OpenTelemetry's `propagation.extract`.
   */
  headers: Record<string, string>;
  /** How often the message was forwarded. */
  hops: number;
  /** The sender of the content. */
  origin?: string;
  /** The final receiver. */
  destination?: string;
  hopLimit?: number;
  expiresAt?: Date;
  replyTo?: string;
  correlationId?: string;
  orderingKey?: string;
  /** Set only on publications. */
  subject?: string;
}

/** The options that can be set at every hop. */
export interface HopOptions {
  /** Up to 64 headers, 8 KiB in total. On forwarding, they replace existing headers with the same names. */
  headers?: Readonly<Record<string, string>>;
  /** Delays delivery by this many milliseconds. */
  delayMs?: number;
}

/** The options that the first sender can set. */
export interface EnvelopeOptions extends HopOptions {
  /** Default: the sender, once the message has a `destination` or is forwarded. */
  origin?: string;
  /** The final receiver. Running engines route by it. */
  destination?: string;
  /**
   * A message that exceeds this many hops arrives as a dead letter. Default: 64 with a `destination`, otherwise no
   * limit.
   */
  hopLimit?: number;
  /** The message expires this many milliseconds after it is sent, wherever it is by then. */
  ttlMs?: number;
  /** The mailbox to which replies should go. */
  replyTo?: string;
  /** Relates a reply to its request. */
  correlationId?: string;
  /** Messages with the same key are delivered one at a time, in the order of their arrival. */
  orderingKey?: string;
}

const headerMap: Check<Record<string, string>> = (given, argument) =>
  Object.fromEntries(
    Object.entries(object(given, argument)).map(([name, value]) => [
      text(name, argument),
      text(value, `${argument}.${name}`),
    ]),
  );

export const HOP = { headers: headerMap, delayMs: nonNegative };
export const ENVELOPE = {
  ...HOP,
  origin: nonEmptyText,
  destination: nonEmptyText,
  hopLimit: between(1, 2 ** 32 - 1),
  ttlMs: positive,
  replyTo: nonEmptyText,
  correlationId: nonEmptyText,
  orderingKey: nonEmptyText,
};

type EnvelopeFields = Pick<MessageInitShape<typeof MailSchema>, 'envelope' | 'delayMs' | 'ttlMs'>;

/** The fields of a `Mail` that these options set. It has no members if they set nothing. */
export function envelopeFields(options: Checked<typeof ENVELOPE> & { subject?: string }): EnvelopeFields {
  const { delayMs = 0, ttlMs, headers = {}, ...others } = options;
  const hasEnvelope = Object.keys(headers).length > 0 || Object.keys(others).length > 0;
  return {
    ...(hasEnvelope && { envelope: { headers, ...others } }),
    ...(delayMs > 0 && { delayMs: BigInt(delayMs) }),
    ...(ttlMs !== undefined && { ttlMs }),
  };
}

export function envelopeOf(stored: EnvelopeMessage | undefined): Envelope {
  if (!stored) return { headers: {}, hops: 0 };
  const envelope: Envelope = { headers: { ...stored.headers }, hops: stored.hops };
  for (const name of ['origin', 'destination', 'replyTo', 'correlationId', 'orderingKey', 'subject'] as const) {
    if (stored[name]) envelope[name] = stored[name];
  }
  if (stored.hopLimit > 0) envelope.hopLimit = stored.hopLimit;
  if (stored.expiresAtMs > 0n) envelope.expiresAt = date(stored.expiresAtMs);
  return envelope;
}
