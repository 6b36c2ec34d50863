// Interactive transactions: begin, commit, rollback and retries, with errors as exceptions.

import { TransactionBuffer } from './buffer.js';
import { expected, TransactionAborted } from './errors.js';
import { Isolation, Storage as Service, type BeginTransactionResponse } from './generated/meshstore/v1/storage_pb.js';
import { callback, flag, oneOf, positive } from './input.js';
import { transactionId, type Scope } from './scope.js';
import type { Abortable, AbortableOrIndex, Begun, RunOptions, TransactionOptions } from './types.js';
import { abortable, backoffMs, sleep, throwIfAborted } from './waiting.js';
import { notCommitted } from './writes.js';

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

  /** Begins a transaction whose id other stores and processes can use too. Each of its calls is a round trip. */
  async begin(options: TransactionOptions = {}): Promise<Begun> {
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
    const transaction = transactionId(id, 'transactionId');
    const { scope, despiteFailures } = this.#scope.forCall(options, { despiteFailures: flag });
    const { failure, hasUnmetCondition } = await abortable(scope.signals, () => scope.connection.writes.outcome(id));
    if (failure && !despiteFailures) {
      // If the transaction was aborted, the rollback throws the reason, which makes `run` retry.
      await this.rollback(id, { signal: options.signal });
      throw notCommitted(failure.error);
    }
    // A node also tracks rejected writes in the transaction, including those of other clients, but it counts unmet
    // conditions as rejections, so those must be overridden.
    const despiteRefusals = despiteFailures || hasUnmetCondition;
    const buffer = scope.connection.bufferOf(transaction);
    await buffer?.send([], { signals: scope.signals, commit: { despiteRefusals } });
    const { revision } = buffer ?? (await scope.call(method.commit, { transaction, despiteRefusals }));
    this.#scope.connection.writes.forget(id);
    return expected(revision);
  }

  async rollback(id: string, options: AbortableOrIndex = {}): Promise<void> {
    const scope = this.#scope.until(options);
    const transaction = transactionId(id, 'transactionId');
    const buffer = scope.connection.bufferOf(transaction);
    await (buffer ? scope.connection.track(buffer.rollBack()) : scope.call(method.rollback, { transaction }));
    this.#scope.connection.writes.forget(id);
  }

  /**
   * Runs `body` in a transaction, commits it, and returns what `body` returned. If `body` throws, or one of its writes has failed
   * (see `commit`), nothing is written. If the transaction is aborted, `body` is retried with backoff until the deadline, so it
   * must have no other side effects. Its argument is the options for the calls in the transaction.
   *
   * The backoff is random, and at most one second.
   *
   * On a cluster, `set` and `setMany` without conditions return at once, and travel with the next other call or the commit, which
   * also reports their errors. The transaction's id is valid only in this store.
   */
  async run<R>(
    body: (scope: { transactionId: string } & Abortable) => Promise<R>,
    options: RunOptions = {},
  ): Promise<R> {
    callback(body, 'body');
    const { signals } = this.#scope.forCall(options, { ...BEGIN, deadlineMs: positive }).scope;
    const { deadlineMs = Math.max(RUN_DEADLINE_MS, options.timeoutMs ?? 0), ...beginning } = options;
    const { signal } = options;
    const deadlineAt = performance.now() + deadlineMs;
    for (let failures = 0; ; failures += 1) {
      try {
        return await this.attempt((id) => body({ transactionId: id, ...(signal && { signal }) }), beginning);
      } catch (error) {
        const pauseMs = backoffMs(failures);
        if (!(error instanceof TransactionAborted) || performance.now() + pauseMs >= deadlineAt) throw error;
        await sleep(pauseMs, signals);
      }
    }
  }

  /** @internal One attempt of `run`. On a cluster, `body` may commit through the transaction's buffer. */
  async attempt<R>(body: (id: string) => Promise<R>, options: TransactionOptions): Promise<R> {
    const { scope, ...settings } = this.#scope.forCall(options, BEGIN);
    const { connection, signals } = scope;
    connection.checkOpen();
    throwIfAborted(signals);
    const isCluster = connection.backend.name === 'cluster';
    const buffer = isCluster ? new TransactionBuffer(connection, settings, scope.settings) : undefined;
    const id = buffer?.localId ?? (await this.begin(options)).transactionId;
    if (buffer) connection.buffers.set(id, buffer);
    // Commit and rollback ignore the signal, so that an abort error always means that nothing was written.
    const ending = new Transactions(this.#scope.with({ signals: undefined }));
    try {
      const result = await body(id);
      if (buffer?.revision === undefined) {
        throwIfAborted(signals);
        await ending.commit(id);
      }
      return result;
    } catch (error) {
      // Ignore a rollback error, so that the original error is thrown. The transaction then ends by its timeout.
      const rollback = ending.rollback(id).catch(() => undefined);
      if (!signals.some(({ aborted }) => aborted)) await rollback;
      throw error;
    } finally {
      connection.buffers.delete(id);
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
      await connection.callDirectly(method.rollback, { transaction });
    },
  });
}
