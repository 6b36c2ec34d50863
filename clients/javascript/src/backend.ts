// The interface that every backend implements: the calls of the gRPC API, as protobuf messages.
//
// Everything above this interface is the same for all backends: the checks of arguments, JSON, paging, and both forms of the API.

import {
  create,
  type DescMessage,
  type DescMethodUnary,
  type Message,
  type MessageInitShape,
  type MessageShape,
} from '@bufbuild/protobuf';

import { LOCAL_ID_PREFIX, type TransactionBuffer } from './buffer.js';
import { refused, Unavailable } from './errors.js';
import type { Fence } from './generated/meshstore/v1/common_pb.js';
import type { GetMessageResponse, ReadLargeMessageRequest } from './generated/meshstore/v1/mesh_pb.js';
import type { WatchRequest, WatchResponse } from './generated/meshstore/v1/watch_pb.js';
import type { TraceContext } from './trace.js';
import { abortable, onAbort, throwIfAborted, type Signals } from './waiting.js';
import { WriteTracker } from './writes.js';

/** A backend's capabilities beyond values, namespaces, metadata, queries and transactions. */
export interface Abilities {
  indexes: boolean;
  history: boolean;
  watch: boolean;
  collections: boolean;
  mailboxes: boolean;
  /** Locks and leases. */
  locks: boolean;
  durable: boolean;
}

/** The maximum number of items that a node returns per page. */
export const PAGE_LIMIT = 1_000;

/** Optional per-call controls. */
export interface CallControl {
  transactionId?: string;
  /** Aborted when the caller stops waiting. A backend that retries makes no further attempt; others may ignore it. */
  signal?: AbortSignal;
  /** A write is refused unless this lock is held. Only with `abilities.locks`. */
  fence?: Fence;
  /** The trace context of the call, used unless the application has an active span. */
  trace?: TraceContext;
}

/** What a call inherits from its handle. */
export interface CallContext extends Omit<CallControl, 'signal'> {
  signals?: Signals;
}

export interface Backend {
  readonly name: string;
  readonly abilities: Abilities;
  /** The maximum number of items that a page may have. */
  readonly pageLimit: number;

  /** Makes a call. A write is executed at most once. Throws `MeshstoreError`. */
  call(method: DescMethodUnary, request: Message, control?: CallControl): Promise<Message>;

  /** Streams `started`, and then each change once and in order, until the signal ends it. Absent without `abilities.watch`. */
  watch?(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void>;

  /** Reads a message with its content, which has about `size` bytes. Absent without `abilities.mailboxes`. */
  readLarge?(request: ReadLargeMessageRequest, size: number): Promise<GetMessageResponse>;

  /** Called once, when no call is in progress. */
  close(): Promise<void>;
}

/** An open backend. It refuses what the backend cannot do, and closes it after the calls in progress. */
export class Connection {
  readonly backend: Backend;
  readonly writes = new WriteTracker();
  /** The buffers of the open transactions that have one, by local id. */
  readonly buffers = new Map<string, TransactionBuffer>();
  /** The namespaces and collections from which a value with a foreign spelling was read; see `spellings.ts`. */
  readonly foreignSpellings = new Set<string>();
  readonly #calls = new Set<Promise<unknown>>();
  readonly #closing = new AbortController();
  #closed: Promise<void> | undefined;

  constructor(backend: Backend) {
    this.backend = backend;
  }

  get isClosed(): boolean {
    return this.#closed !== undefined;
  }

  /** Aborted by `close`, which then waits for any calls that the signal's listeners make. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    context: CallContext = {},
  ): Promise<MessageShape<O>> {
    const { transactionId, signals, fence, trace } = context;
    this.checkOpen();
    const buffer = this.bufferOf(transactionId);
    if (buffer) return buffer.call(method, create(method.input, request), context) as Promise<MessageShape<O>>;
    const send = (signal?: AbortSignal): Promise<MessageShape<O>> =>
      this.track(this.callDirectly(method, request, { transactionId, signal, fence, trace }));
    return signals ? abortable(signals, send) : send();
  }

  /** Calls the backend without any checks, so it also works while the store is closing. */
  callDirectly<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    control?: CallControl,
  ): Promise<MessageShape<O>> {
    return this.backend.call(method, create(method.input, request), control) as Promise<MessageShape<O>>;
  }

  /** The buffer of a transaction, if it has one. Throws `Refused` for a local id that means nothing here. */
  bufferOf(transactionId: string | undefined): TransactionBuffer | undefined {
    if (!transactionId?.startsWith(LOCAL_ID_PREFIX)) return undefined;
    const buffer = this.buffers.get(transactionId);
    if (buffer) return buffer;
    throw refused('the transaction has ended, or belongs to another store; to share one, use `transactions.begin`');
  }

  /**
   * Makes a call that a signal, or closing the store, can interrupt for the caller. Then `cancel` is called. The call still
   * runs to completion, and its late result is passed to `undo`, which `close` waits for.
   */
  interruptible<R>(
    call: () => Promise<R>,
    { signals, cancel, undo }: { signals: Signals; cancel?: () => void; undo: (result: R) => Promise<void> },
  ): Promise<R> {
    return new Promise((resolve, reject) => {
      this.checkOpen();
      throwIfAborted(signals);
      let isInterrupted = false;
      const stopListening = onAbort([...signals, this.closing], (reason) => {
        isInterrupted = true;
        reject(reason);
        cancel?.();
      });
      const work = call().then((result) => (isInterrupted ? undo(result) : resolve(result)));
      this.track(work).catch(reject).finally(stopListening);
    });
  }

  /** Starts a watch, which ends with the signal. */
  watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    this.checkOpen();
    if (!this.backend.watch) throw this.#unsupported('watch');
    return this.backend.watch(request, signal);
  }

  /** Throws `Refused` unless the backend has this capability. */
  need(ability: keyof Abilities): void {
    if (!this.backend.abilities[ability]) throw this.#unsupported(ability);
  }

  close(): Promise<void> {
    this.#closing.abort(closed());
    this.#closed ??= Promise.allSettled(this.#calls).then(() => this.backend.close());
    return this.#closed;
  }

  /** Makes `close` wait for work that calls the backend directly. */
  track<R>(work: Promise<R>): Promise<R> {
    this.#calls.add(work);
    return work.finally(() => this.#calls.delete(work));
  }

  /** Like `track`, for best-effort work that nobody awaits. */
  inBackground(work: Promise<unknown>): void {
    this.track(work).catch(() => undefined);
  }

  checkOpen(): void {
    if (this.isClosed) throw closed();
  }

  #unsupported(ability: keyof Abilities): Error {
    return refused(`the backend ${this.backend.name} does not support ${ability}, as its properties say`);
  }
}

/** Whether a call changes data. Only such calls have an `attempt` field, which nodes use to deduplicate retries. */
export function isWrite(method: DescMethodUnary): boolean {
  return 'attempt' in method.input.field;
}

function closed(): Unavailable {
  return new Unavailable('unavailable: the store is closed; open it again');
}
