// What the store knows of a message.

import type { TraceMessageResponse } from './generated/meshstore/v1/mailbox_pb.js';
import type { Scope } from './scope.js';

/** What the store knows of a message, or of the copies of a publication. */
export interface MessageTrace {
  /** Empty if the message was acknowledged, deleted or never sent, or if its discard is no longer on record. */
  fates: MessageFate[];
  /** Its arrivals, the oldest first. Empty unless the history of messages is kept. */
  hops: MessageHop[];
}

/** Where a message is, or how it has ended. */
export interface MessageFate {
  id: string;
  mailbox: string;
  /**
   * In its mailbox: `waiting`, `delayed`, `blocked`, `parked`, `claimed` or `dead`. Discarded: `expired`, `dropped`, `purged` or
   * `missed`. With a history also `deleted`, which includes acknowledged.
   */
  state: string;
  /** Why, in a sentence for people. */
  explanation: string;
  /** When it arrived in the mailbox, or when it ended. */
  at: Date;
  /** The sender of its last hop. */
  sender: string;
  /** The sender of its content. */
  origin: string;
  /** How often it was forwarded. */
  hops: number;
  /** How often it was delivered from this mailbox; 0 once it has ended. */
  deliveryCount: number;
  /** Why its last delivery failed; empty if none did. */
  lastError: string;
}

/** The arrival of a message in a mailbox. */
export interface MessageHop {
  sender: string;
  mailbox: string;
  revision: bigint;
  at: Date;
}

export function messageTraceOf({ fates, hops }: TraceMessageResponse, scope: Scope): MessageTrace {
  return {
    fates: fates.map(({ $typeName: _type, atMs, ...fate }) => ({ ...fate, at: new Date(Number(atMs)) })),
    hops: hops.map(({ $typeName: _type, atMs, ...hop }) => scope.result({ ...hop, at: new Date(Number(atMs)) })),
  };
}
