// Interactive transactions: begin, commit, rollback and retries, with errors as exceptions.

import { create } from '@bufbuild/protobuf';

import { refused, TransactionAborted } from './errors.js';
import { Isolation, Storage as Service, type BeginTransactionResponse } from './generated/meshstore/v1/storage_pb.js';
import { callback, flag, oneOf, positive } from './input.js';
import { transactionId, type Scope } from './scope.js';
import type { Abortable, AbortableOrIndex, Begun, RunOptions, TransactionOptions } from './types.js';
import { abortable, backoffMs, sleep, throwIfAborted } from './waiting.js';

const { method } = Service;

const RUN_DEADLINE_MS = 30_000;

const isolation = oneOf({
  serializable: Isolation.SERIALIZABLE,
  'read-committed': Isolation.READ_COMMITTED,
  'read-uncommitted': Isolation.READ_UNCOMMITTED,
});
const BEGIN = { isolation, timeoutMs: positive };

/** The transactions of a store. Pass the `transactionId` option to include a call in one. */
export class Transactions {
  readonly #scope: Scope;

  /** @internal */
  constructor(scope: Scope) {
    this.#scope = scope;
  }

  async begin(options: TransactionOptions = {}): Promise<Begun> {
    this.#scope.connection.need('transactions');
    const { scope, ...request } = this.#scope.forCall(options, BEGIN);
    const { transaction, revision, expiresInMs } = await beginUnlessAborted(scope, request);
    return this.#scope.result({ transactionId: transaction, revision, expiresInMs: Number(expiresInMs) });
  }

  /**
   * Commits a transaction, and returns the revision of its writes. Throws `TransactionAborted` if nothing was written.
   *
   * If one of its writes has failed, rolls it back and throws `Refused`, unless `despiteFailures` is set. A write that threw
   * `AlreadyExists`, `ConditionFailed` or `NotFound` does not count, nor do the keys that `perKey` leaves out.
   */
  async commit(id: string, options: { despiteFailures?: boolean } & Abortable = {}): Promise<bigint> {
    this.#scope.connection.need('transactions');
    const transaction = transactionId(id, 'transactionId');
    const { scope, despiteFailures } = this.#scope.forCall(options, { despiteFailures: flag });
    const { failure, hasUnmetCondition } = await abortable(scope.signals, () => scope.connection.writes.outcome(id));
    if (failure && !despiteFailures) {
      // If the transaction was aborted, the rollback throws the reason, which makes `run` retry.
      await this.rollback(id, { signal: options.signal });
      const reason = failure.error instanceof Error ? failure.error.message : String(failure.error);
      throw refused(`the transaction was not committed, because one of its writes has failed: ${reason}`);
    }
    // A node also tracks rejected writes in the transaction, including those of other clients, but it counts unmet
    // conditions as rejections, so those must be overridden.
    const despiteRefusals = despiteFailures || hasUnmetCondition;
    const { revision } = await scope.call(method.commit, { transaction, despiteRefusals });
    this.#scope.connection.writes.forget(id);
    return revision;
  }

  async rollback(id: string, options: AbortableOrIndex = {}): Promise<void> {
    this.#scope.connection.need('transactions');
    await this.#scope.until(options).call(method.rollback, { transaction: transactionId(id, 'transactionId') });
    this.#scope.connection.writes.forget(id);
  }

  /**
   * Runs `body` in a transaction, commits it, and returns what `body` returned. If `body` throws, or one of its writes has failed
   * (see `commit`), nothing is written. If the transaction is aborted, `body` is retried with backoff until the deadline, so it
   * must have no other side effects. Its argument is the options for the calls in the transaction.
   *
   * The backoff is random, and at most one second.
   */
  async run<R>(
    body: (scope: { transactionId: string } & Abortable) => Promise<R>,
    options: RunOptions = {},
  ): Promise<R> {
    callback(body, 'body');
    const { signals } = this.#scope.forCall(options, { ...BEGIN, deadlineMs: positive }).scope;
    const { deadlineMs = Math.max(RUN_DEADLINE_MS, options.timeoutMs ?? 0), ...beginning } = options;
    const { signal } = options;
    // Commit and rollback ignore the signal, so that an abort error always means that nothing was written.
    const ending = new Transactions(this.#scope.with({ signals: undefined }));
    const deadlineAt = performance.now() + deadlineMs;
    for (let failures = 0; ; failures += 1) {
      const { transactionId: id } = await this.begin(beginning);
      try {
        const result = await body({ transactionId: id, ...(signal && { signal }) });
        throwIfAborted(signals);
        await ending.commit(id);
        return result;
      } catch (error) {
        // Ignore a rollback error, so that the original error is thrown. The transaction then ends by its timeout.
        const rollback = ending.rollback(id).catch(() => undefined);
        if (!signals.some(({ aborted }) => aborted)) await rollback;
        const pauseMs = backoffMs(failures);
        if (!(error instanceof TransactionAborted) || performance.now() + pauseMs >= deadlineAt) throw error;
        await sleep(pauseMs, signals);
      }
    }
  }
}

/** A transaction that begins after its caller has stopped waiting is rolled back, since a node limits open transactions. */
function beginUnlessAborted({ connection, signals }: Scope, request: object): Promise<BeginTransactionResponse> {
  const begin = (): Promise<BeginTransactionResponse> => connection.call(method.beginTransaction, request);
  if (signals.length === 0) return begin();
  return connection.interruptible(begin, {
    signals,
    undo: async ({ transaction }) => {
      // Directly on the backend, since the store may be closing.
      await connection.backend.call(method.rollback, create(method.rollback.input, { transaction }));
    },
  });
}
