// The buffer of a transaction on a cluster that only this store uses.
//
// A *blind* write, whose response would say nothing, waits here, and travels in one batch with the next other call or with the
// commit. The first batch also begins the transaction on the leader, so the program knows it by a local id.

import {
  create,
  fromBinary,
  isMessage,
  toBinary,
  type DescMethodUnary,
  type Message,
  type MessageInitShape,
} from '@bufbuild/protobuf';

import type { CallContext, Connection } from './backend.js';
import { expected, fromEncodedStatus, refused, TransactionAborted } from './errors.js';
import * as v1 from './generated/meshstore/v1/storage_pb.js';
import { Transactions, type BatchResponse } from './generated/meshstore/v1/transactions_pb.js';
import { abortable, throwIfAborted, type Signals } from './waiting.js';
import { isUnmetCondition, notCommitted } from './writes.js';

/** The start of every local id, and of no id that a store gives out. */
export const LOCAL_ID_PREFIX = 'local-';

const BATCH_CALLS = 1_024;
/** A batch takes no further call beyond this size. */
const BATCH_BYTES = 2 << 20;

export interface Call {
  method: DescMethodUnary;
  request: Record<string, unknown>;
}

/** The outcome of several calls. */
export interface Responses {
  /** Those of the calls that have succeeded. */
  responses: Message[];
  /** The error of the call after those. */
  failure?: unknown;
}

interface EncodedCall {
  method: string;
  request: Uint8Array;
  deferred: boolean;
}

export interface SendOptions {
  signals?: Signals;
  /** Commits if all calls succeed. No signal interrupts the batch that does so. */
  commit?: { despiteRefusals?: boolean };
}

export class TransactionBuffer {
  readonly localId = LOCAL_ID_PREFIX + crypto.getRandomValues(new BigUint64Array(1)).join();
  /** The revision of the commit, once it has succeeded. */
  revision: bigint | undefined;
  readonly #connection: Connection;
  readonly #settings: MessageInitShape<typeof v1.BeginTransactionRequestSchema>;
  readonly #context: Pick<CallContext, 'fence' | 'trace'>;
  /** The id on the leader; empty before the first batch, and once the transaction has ended there. */
  #id = '';
  #deferred: EncodedCall[] = [];
  /** The error of all further calls. */
  #end: unknown;
  #lastTurn: Promise<unknown> = Promise.resolve();

  constructor(
    connection: Connection,
    settings: MessageInitShape<typeof v1.BeginTransactionRequestSchema>,
    { fence, trace }: CallContext,
  ) {
    this.#connection = connection;
    this.#settings = settings;
    this.#context = { fence, trace };
  }

  /** Makes a call in a batch, or defers it, if that saves a round trip. */
  async call(method: DescMethodUnary, request: Message, context: CallContext): Promise<Message> {
    const { signals = [] } = context;
    throwIfAborted(signals);
    const canJoin = this.accepts(context);
    const blind = canJoin ? blindResponse(request) : undefined;
    if (blind) {
      this.defer({ method, request });
      return blind;
    }
    const { responses, failure } = await this.#inTurn(signals, async () => {
      if (this.#id && this.#deferred.length === 0) return { responses: [] };
      return this.#send(canJoin ? [{ method, request }] : [], { signals });
    });
    if (failure) throw failure;
    if (responses[0]) return responses[0];
    this.#checkOpen();
    return this.#connection.call(method, request, { ...context, transactionId: this.#id });
  }

  /** Whether a call can be part of a batch, which has only the fence of the transaction. */
  accepts({ fence }: CallContext): boolean {
    return fence === this.#context.fence;
  }

  /** Adds a write whose failure ends the transaction. */
  defer(call: Call): void {
    this.#checkOpen();
    this.#deferred.push(encode(call, true));
  }

  /** Sends the deferred writes and then `calls`, up to the first that fails. Throws the error of a deferred write or the commit. */
  send(calls: Call[], options: SendOptions): Promise<Responses> {
    return this.#inTurn(options.commit ? [] : (options.signals ?? []), () => this.#send(calls, options));
  }

  /** Throws `TransactionAborted` if that is how the transaction has ended, as a rollback on the leader does. */
  async rollBack(): Promise<void> {
    const end = this.#end;
    this.#end ??= hasEnded();
    // A batch that is on its way may bring the id.
    await this.#lastTurn;
    const transaction = this.#id;
    this.#id = '';
    if (transaction) await this.#connection.callDirectly(v1.Storage.method.rollback, { transaction });
    if (end instanceof TransactionAborted) throw end;
  }

  #checkOpen(): void {
    if (this.#end) throw this.#end;
  }

  /** Runs `work` after all earlier work, since the leader takes the batches of a transaction one at a time. */
  #inTurn(signals: Signals, work: () => Promise<Responses>): Promise<Responses> {
    const enqueue = (): Promise<Responses> => {
      const turn = this.#lastTurn.then(work);
      this.#lastTurn = turn.catch(() => undefined);
      return turn;
    };
    return signals.length > 0 ? abortable(signals, enqueue) : enqueue();
  }

  async #send(calls: Call[], options: SendOptions): Promise<Responses> {
    const { signals = [], commit } = options;
    this.#checkOpen();
    throwIfAborted(signals);
    const own = calls.map((call) => encode(call, false));
    const deferred = this.#deferred.splice(0);
    // A write that comes during the commit would wait here for ever.
    if (commit) this.#end = hasEnded();
    let outcome;
    try {
      outcome = await this.#sendBatches([...deferred, ...own], options);
      if (!commit) throwIfAborted(signals);
      if (outcome.responses.length < deferred.length) throw outcome.failure;
    } catch (error) {
      if (commit || deferred.length === 0) throw error;
      this.#end = error instanceof TransactionAborted ? error : notCommitted(error);
      // The call that reports it must not take it for an outcome of its own.
      throw isUnmetCondition(error) ? this.#end : error;
    }
    const responses = outcome.responses
      .slice(deferred.length)
      .map((response, index) => fromBinary(expected(calls[index]).method.output, response));
    return { responses, failure: outcome.failure };
  }

  async #sendBatches(
    unsent: EncodedCall[],
    { signals = [], commit }: SendOptions,
  ): Promise<{ responses: Uint8Array[]; failure?: unknown }> {
    const responses: Uint8Array[] = [];
    if (commit && unsent.length === 0 && !this.#id) this.revision = 0n;
    else {
      do {
        throwIfAborted(signals);
        const calls = unsent.splice(0, batchSize(unsent));
        const batch = await this.#sendBatch(calls, { signals, commit: unsent.length === 0 ? commit : undefined });
        responses.push(...batch.responses);
        if (batch.failure)
          return { responses, failure: fromEncodedStatus(batch.failure.message, batch.failure.details) };
      } while (unsent.length > 0);
    }
    return { responses };
  }

  async #sendBatch(calls: EncodedCall[], { signals, commit }: SendOptions): Promise<BatchResponse> {
    const request = { transaction: this.#id, begin: this.#settings, calls, commit: commit !== undefined, ...commit };
    // Even if the caller gives up, the id must arrive, or the transaction could not be rolled back.
    const isAbortable = this.#id !== '' && !commit && signals?.length;
    const context = isAbortable ? { ...this.#context, signals } : this.#context;
    const response = await this.#connection.call(Transactions.method.batch, request, context);
    this.#id = response.transaction;
    if (commit && !response.failure) this.revision = response.revision;
    return response;
  }
}

function hasEnded(): Error {
  return refused('the transaction has ended; await each call within its function');
}

function encode({ method, request }: Call, deferred: boolean): EncodedCall {
  const path = `/${method.parent.typeName}/${method.name}`;
  return { method: path, request: toBinary(method.input, create(method.input, request)), deferred };
}

/** How many of these calls fit into the next batch. */
function batchSize(calls: EncodedCall[]): number {
  let bytes = 0;
  const excess = calls.findIndex(({ method, request }, index) => {
    bytes += method.length + request.length;
    return index === BATCH_CALLS || (index > 0 && bytes > BATCH_BYTES);
  });
  return excess < 0 ? calls.length : excess;
}

/** The response to a blind write in a transaction; `undefined` for any other call. */
function blindResponse(request: Message): Message | undefined {
  if (isMessage(request, v1.StorageSetRequestSchema) && isBlind(expected(request.set))) {
    return create(v1.StorageSetResponseSchema);
  }
  if (isMessage(request, v1.StorageSetManyRequestSchema) && !request.perKey && request.sets.every(isBlind)) {
    return create(v1.StorageSetManyResponseSchema, { results: request.sets.map(({ key }) => ({ key })) });
  }
  return undefined;
}

function isBlind({ overwrite, condition }: v1.SetValue): boolean {
  return overwrite !== false && !condition;
}
