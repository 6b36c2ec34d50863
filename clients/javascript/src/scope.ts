// What all calls of a handle share: the store, the transaction, and how JSON is read.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from '@bufbuild/protobuf';

import type { Connection } from './backend.js';
import { refused } from './errors.js';
import { flag, headerValue, members } from './input.js';
import { parser, type Parse } from './results.js';
import type { ScopeOptions } from './types.js';

export const transactionId = headerValue;

export class Scope {
  readonly connection: Connection;
  readonly parse: Parse;
  readonly #transactionId: string | undefined;

  constructor(connection: Connection, options: ScopeOptions) {
    const checked = members(options, { transactionId, raw: flag });
    this.connection = connection;
    this.parse = parser(checked.raw);
    this.#transactionId = checked.transactionId;
  }

  get pageLimit(): number {
    return this.connection.backend.pageLimit;
  }

  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): Promise<MessageShape<O>> {
    return this.connection.call(method, request, this.#transactionId);
  }

  /** Runs a write, including the validation of its arguments. In a transaction a failure is recorded, and blocks the commit. */
  write<R>(write: () => Promise<R>): Promise<R> {
    return this.connection.writes.trackThrowing(this.#transactionId, write);
  }

  /** The connection for a watch, which sees only what is committed. */
  watching(): Connection {
    if (this.#transactionId !== undefined) throw refused('a watch cannot be part of a transaction');
    return this.connection;
  }
}
