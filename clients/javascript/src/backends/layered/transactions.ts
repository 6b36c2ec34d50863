// Tracks the transactions of an open store by id, begins and ends them, and serialises the calls of each.

import { invalid, QuotaExceeded, refused, TransactionAborted } from '../../errors.js';
import { Isolation, type BeginTransactionRequest } from '../../generated/meshstore/v1/storage_pb.js';
import type { Call } from './calls/call.js';
import { randomId } from './database.js';
import type { Deadline } from './deadline.js';
import { RETENTION_MS } from './records/log.js';
import type { Snapshots } from './records/snapshot.js';
import { aborted, Transaction } from './transaction.js';
import type { Writer } from './writer.js';

const DEFAULT_TIMEOUT_MS = 30_000n;
const LONGEST_TIMEOUT_MS = 300_000n;
const MAX_OPEN = 1_024;
/** The number of finished transactions whose outcome is retained. */
const REMEMBERED = 4_096;

interface Open {
  transaction: Transaction;
  expiresAtMs: number;
  queueTail: Promise<unknown>;
}

type Ending = 'has ended with its commit' | 'was rolled back' | TransactionAborted;

export class Transactions {
  readonly #snapshots: Snapshots;
  readonly #writer: Writer;
  readonly #open = new Map<string, Open>();
  readonly #ended = new Map<string, Ending>();

  constructor(snapshots: Snapshots, writer: Writer) {
    this.#snapshots = snapshots;
    this.#writer = writer;
  }

  async begin({ isolation, timeoutMs }: BeginTransactionRequest, deadline: Deadline): Promise<object> {
    if (timeoutMs > LONGEST_TIMEOUT_MS) throw invalid('timeout_ms', `must be at most ${LONGEST_TIMEOUT_MS}`);
    const expiresInMs = timeoutMs || DEFAULT_TIMEOUT_MS;
    const base = await deadline.retry(() => this.#snapshots.newest());
    if (expiresInMs > RETENTION_MS) await deadline.retry(() => base.snapshot.hold(base.nowMs + expiresInMs));
    for (const id of this.#open.keys()) this.#endIfExpired(id);
    if (this.#open.size >= MAX_OPEN) {
      throw new QuotaExceeded(`no room: ${MAX_OPEN} transactions are open; commit or roll back some`, {
        cause: 'OVERLOADED',
        retry_after_ms: '100',
      });
    }
    const isSerializable = isolation === Isolation.UNSPECIFIED || isolation === Isolation.SERIALIZABLE;
    const id = randomId();
    this.#open.set(id, {
      transaction: new Transaction(this.#snapshots, base, { isSerializable }),
      expiresAtMs: performance.now() + Number(expiresInMs),
      queueTail: Promise.resolve(),
    });
    return { transaction: id, revision: base.snapshot.revision, expiresInMs };
  }

  async call(id: string, call: Call, deadline: Deadline): Promise<object> {
    if (!call.fitsTransaction) throw refused(`${call.name} cannot be part of a transaction`);
    return this.#inOrder(id, (transaction) => transaction.call(call, deadline));
  }

  commit(id: string, deadline: Deadline): Promise<object> {
    return this.#inOrder(id, async (transaction) => {
      // End the transaction first, so that it can neither time out nor be committed again, whatever the outcome.
      this.#end(id, 'has ended with its commit');
      return { revision: await transaction.commit(this.#writer, deadline) };
    });
  }

  async rollback(id: string): Promise<object> {
    if (this.#ended.get(id) !== 'was rolled back') {
      this.#find(id);
      this.#end(id, 'was rolled back');
    }
    return {};
  }

  async #inOrder<R>(id: string, work: (transaction: Transaction) => Promise<R>): Promise<R> {
    const open = this.#find(id);
    const result = open.queueTail.then(() => work(this.#find(id).transaction));
    open.queueTail = result.catch((error: unknown) => {
      if (error instanceof TransactionAborted) this.#end(id, error);
    });
    return result;
  }

  #find(id: string): Open {
    this.#endIfExpired(id);
    const open = this.#open.get(id);
    if (open) return open;
    const ending = this.#ended.get(id);
    if (ending instanceof TransactionAborted) throw ending;
    throw invalid('transaction', ending ? `${ending}; begin a new one` : 'must be one that this open store has begun');
  }

  #endIfExpired(id: string): void {
    const open = this.#open.get(id);
    if (open && open.expiresAtMs <= performance.now()) this.#end(id, aborted('its time was over'));
  }

  #end(id: string, ending: Ending): void {
    this.#open.delete(id);
    this.#ended.set(id, ending);
    const [oldest] = this.#ended.keys();
    if (oldest !== undefined && this.#ended.size > REMEMBERED) this.#ended.delete(oldest);
  }
}
