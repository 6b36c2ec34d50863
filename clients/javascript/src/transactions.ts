// Interactive transactions: begin, commit, rollback and retries, with errors as exceptions.

import type { Connection } from './backend.js';
import { refused, TransactionAborted } from './errors.js';
import { Isolation, Storage as Service } from './generated/meshstore/v1/storage_pb.js';
import { between, flag, members, oneOf } from './input.js';
import { transactionId } from './scope.js';
import type { Begun, TransactionOptions } from './types.js';

const { method } = Service;

/** How often `run` begins a transaction before it gives up. */
const MAX_ATTEMPTS = 10;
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

  /**
   * Commits a transaction, and returns the revision of its writes. Throws `TransactionAborted` if nothing was written.
   *
   * If one of its writes has failed, rolls it back and throws `Refused`, unless `despiteFailures` is set. A write that threw
   * `AlreadyExists`, `ConditionFailed` or `NotFound` does not count, nor do the keys that `perKey` leaves out.
   */
  async commit(id: string, options: { despiteFailures?: boolean } = {}): Promise<bigint> {
    this.#connection.need('transactions');
    const transaction = transactionId(id, 'transactionId');
    const { despiteFailures } = members(options, { despiteFailures: flag });
    const { failure, hasUnmetCondition } = await this.#connection.writes.outcome(id);
    if (failure && !despiteFailures) {
      // If the transaction was aborted, this throws the reason, and `run` begins again.
      await this.rollback(id);
      const reason = failure.error instanceof Error ? failure.error.message : String(failure.error);
      throw refused(`the transaction was not committed, because one of its writes has failed: ${reason}`);
    }
    // A node also knows the refusals of other clients in the transaction, but counts unmet conditions among them.
    const despiteRefusals = despiteFailures || hasUnmetCondition;
    const { revision } = await this.#connection.call(method.commit, { transaction, despiteRefusals });
    this.#connection.writes.forget(id);
    return revision;
  }

  async rollback(id: string): Promise<void> {
    this.#connection.need('transactions');
    await this.#connection.call(method.rollback, { transaction: transactionId(id, 'transactionId') });
    this.#connection.writes.forget(id);
  }

  /**
   * Runs `body` in a transaction, commits it, and returns what `body` returned. If `body` throws, or one of its writes has
   * failed (see `commit`), nothing is written. If the transaction is aborted, `body` runs again, up to 10 times in all; so it
   * must have no other effects.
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
        if (!(error instanceof TransactionAborted) || attempt === MAX_ATTEMPTS) throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, Math.random() * FIRST_WAIT_MS * 2 ** (attempt - 1)));
    }
  }
}
