// The throwing form of the calls for transactions.

import type { Connection } from './backend.js';
import { TransactionAborted } from './errors.js';
import { Isolation, Storage as Service } from './generated/meshstore/v1/storage_pb.js';
import { between, members, oneOf } from './input.js';
import { transactionId } from './scope.js';
import type { Begun, TransactionOptions } from './types.js';

const { method } = Service;

/** How often `run` begins a transaction before it gives up. */
const ATTEMPTS = 10;
/** The longest wait before the second attempt, in milliseconds. It doubles with each further one. */
const FIRST_WAIT_MS = 4;

const isolation = oneOf({
  serializable: Isolation.SERIALIZABLE,
  'read-committed': Isolation.READ_COMMITTED,
  'read-uncommitted': Isolation.READ_UNCOMMITTED,
});

/** The transactions of a store. Calls become part of one by the option `transactionId`. */
export class Transactions {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  async begin(options: TransactionOptions = {}): Promise<Begun> {
    this.#connection.need('transactions');
    const checked = members(options, { isolation, timeoutMs: between(1, Number.MAX_SAFE_INTEGER) });
    const request = { isolation: checked.isolation, timeoutMs: BigInt(checked.timeoutMs ?? 0) };
    const { transaction, revision, expiresInMs } = await this.#connection.call(method.beginTransaction, request);
    return { transactionId: transaction, revision, expiresInMs: Number(expiresInMs) };
  }

  /** Commits the writes that succeeded, and returns their revision. Throws `TransactionAborted` if nothing was written. */
  async commit(id: string): Promise<bigint> {
    this.#connection.need('transactions');
    const request = { transaction: transactionId(id, 'transactionId'), despiteRefusals: true };
    return (await this.#connection.call(method.commit, request)).revision;
  }

  async rollback(id: string): Promise<void> {
    this.#connection.need('transactions');
    await this.#connection.call(method.rollback, { transaction: transactionId(id, 'transactionId') });
  }

  /**
   * Runs `body` in a transaction, commits it, and returns what `body` returned. If `body` throws, nothing is written. If the
   * transaction is aborted, `body` runs again, up to 10 times in all; so it must have no other effects.
   */
  async run<R>(body: (scope: { transactionId: string }) => Promise<R>, options: TransactionOptions = {}): Promise<R> {
    for (let attempt = 1; ; attempt += 1) {
      const { transactionId: id } = await this.begin(options);
      try {
        const result = await body({ transactionId: id });
        await this.commit(id);
        return result;
      } catch (error) {
        // The first error is the one that matters. A transaction that cannot be rolled back ends by its timeout.
        await this.rollback(id).catch(() => undefined);
        if (!(error instanceof TransactionAborted) || attempt === ATTEMPTS) throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, Math.random() * FIRST_WAIT_MS * 2 ** (attempt - 1)));
    }
  }
}
