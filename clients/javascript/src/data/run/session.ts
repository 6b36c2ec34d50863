// Where statements run: directly on the store, or in a transaction.

import { AlreadyExists, refused, TransactionAborted, ViewTooOld } from '../../errors.js';
import type { Storage } from '../../storage.js';
import type { RunOptions } from '../../types.js';
import type { TableDefinition } from '../schema/table.js';
import { TableRows } from './table-rows.js';

/** How often a transaction is retried when its commit finds that a concurrent write took one of its unique values. */
const MAX_LOST_RACES = 10;
/** The maximum attempts of a read whose revision is lost, through a node failure or eviction by other readers. */
const MAX_READ_ATTEMPTS = 5;

type Body<R> = (session: Session) => Promise<R>;

export class Session {
  readonly storage: Storage;
  readonly transactionId: string | undefined;
  readonly #signal: AbortSignal | undefined;
  /** Settles when all statements issued so far have finished. */
  #queue: Promise<unknown> = Promise.resolve();
  #failure: { error: unknown } | undefined;
  #hasEnded = false;

  constructor(storage: Storage, scope: { transactionId?: string; signal?: AbortSignal } = {}) {
    this.storage = storage;
    this.transactionId = scope.transactionId;
    this.#signal = scope.signal;
  }

  rowsOf(table: TableDefinition): TableRows {
    const options = { raw: true, transactionId: this.transactionId, signal: this.#signal };
    return new TableRows(table, this.storage.collection(table.source.collection, options));
  }

  /**
   * Runs a statement, which may consist of several calls. Within a transaction, statements therefore run sequentially,
   * and once one has failed, possibly halfway, later statements and the commit are refused.
   */
  async statement<R>(body: Body<R>, signal = this.#signal): Promise<R> {
    const session = new Session(this.storage, { transactionId: this.transactionId, signal });
    if (this.transactionId === undefined) return body(session);
    if (this.#hasEnded) throw refused('the transaction has ended; await each statement within its function');
    const result = this.#queue.then(() => {
      this.#checkIntact();
      return body(session);
    });
    this.#queue = result.catch((error: unknown) => this.fail(error));
    return result;
  }

  /** Runs `body`, which only reads, in this session's transaction, or else at one revision. */
  async atOneRevision<R>(body: Body<R>): Promise<R> {
    if (this.transactionId !== undefined) return body(this);
    for (let attempts = 1; ; attempts += 1) {
      try {
        // Most reads finish before the next flush, so only retries ask the node to keep the revision.
        return await body(new Session(this.storage.atOneRevision({ keep: attempts > 1 }), { signal: this.#signal }));
      } catch (error) {
        if (!(error instanceof ViewTooOld) || attempts === MAX_READ_ATTEMPTS) throw error;
      }
    }
  }

  /** Runs `body` in this session's transaction, or else in a new one. */
  async atomically<R>(body: Body<R>, options: RunOptions = { signal: this.#signal }): Promise<R> {
    if (this.transactionId !== undefined) return body(this);
    for (let lostRaces = 0; ; lostRaces += 1) {
      let isCommitting = false;
      try {
        return await this.storage.transactions.run(async (scope) => {
          isCommitting = false;
          const result = await new Session(this.storage, scope).#complete(body);
          isCommitting = true;
          return result;
        }, options);
      } catch (error) {
        // Retry: the next attempt hits the duplicate in its statement, which may handle the conflict.
        if (!isCommitting || !(error instanceof AlreadyExists) || lostRaces === MAX_LOST_RACES) throw error;
      }
    }
  }

  /** Marks the transaction, if any, as failed so that it cannot continue. */
  fail(error: unknown): void {
    this.#failure ??= { error };
  }

  /** Runs the body of a transaction, and throws unless all of its statements succeed. */
  async #complete<R>(body: Body<R>): Promise<R> {
    const result = await body(this);
    this.#hasEnded = true;
    await this.#queue;
    this.#checkIntact();
    return result;
  }

  #checkIntact(): void {
    if (!this.#failure) return;
    const { error } = this.#failure;
    if (error instanceof TransactionAborted) throw error;
    const reason = error instanceof Error ? error.message : String(error);
    throw refused(`the transaction is rolled back, because a part of it has failed: ${reason}`);
  }
}
