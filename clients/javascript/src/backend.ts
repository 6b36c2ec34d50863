// The interface that every backend implements: the calls of the gRPC API, as protobuf messages.
//
// Everything above this interface is the same for all backends: the checks of arguments, JSON, paging, and both forms of the API.

import {
  create,
  type DescMessage,
  type DescMethodUnary,
  type MessageInitShape,
  type MessageShape,
} from '@bufbuild/protobuf';

import { refused, Unavailable } from './errors.js';
import type { WatchRequest, WatchResponse } from './generated/meshstore/v1/watch_pb.js';
import { WriteTracker } from './writes.js';

/** What a backend can do besides values, namespaces, metadata and queries. */
export interface Abilities {
  transactions: boolean;
  indexes: boolean;
  history: boolean;
  watch: boolean;
  collections: boolean;
  mailboxes: boolean;
  durable: boolean;
}

/** The most items that a node puts on a page. */
export const PAGE_LIMIT = 1_000;

export interface Backend {
  readonly name: string;
  readonly abilities: Abilities;
  /** The most items that a page may have. */
  readonly pageLimit: number;

  /** Makes a call, in a transaction if one is given. A write is executed at most once. Throws `MeshstoreError`. */
  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageShape<I>,
    transactionId?: string,
  ): Promise<MessageShape<O>>;

  /** Streams `started`, and then each change once and in order, until the signal ends it. Absent without `abilities.watch`. */
  watch?(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void>;

  /** Is called once, when no call is in progress. */
  close(): Promise<void>;
}

/** An open backend. It refuses what the backend cannot do, and closes it after the calls in progress. */
export class Connection {
  readonly backend: Backend;
  readonly writes = new WriteTracker();
  readonly #calls = new Set<Promise<unknown>>();
  readonly #watches = new Set<AbortController>();
  readonly #interrupts = new Set<() => void>();
  #closing: Promise<void> | undefined;

  constructor(backend: Backend) {
    this.backend = backend;
  }

  get isClosed(): boolean {
    return this.#closing !== undefined;
  }

  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    transactionId?: string,
  ): Promise<MessageShape<O>> {
    this.#checkOpen();
    if (transactionId !== undefined) this.need('transactions');
    const answer = this.backend.call(method, create(method.input, request), transactionId);
    this.#calls.add(answer);
    try {
      return await answer;
    } finally {
      this.#calls.delete(answer);
    }
  }

  /**
   * Makes a call whose caller stops waiting with the signal, or when the store is closed. A backend cannot take a call back, so
   * its late result goes to `undo`, for which `close` waits.
   */
  interruptible<R>(
    call: () => Promise<R>,
    { signal, undo }: { signal?: AbortSignal; undo: (result: R) => Promise<void> },
  ): Promise<R> {
    return new Promise((resolve, reject) => {
      this.#checkOpen();
      signal?.throwIfAborted();
      let isInterrupted = false;
      const interrupt = (): void => {
        isInterrupted = true;
        reject(signal?.aborted ? signal.reason : closed());
      };
      signal?.addEventListener('abort', interrupt);
      this.#interrupts.add(interrupt);
      const work: Promise<void> = call()
        .then((result) => (isInterrupted ? undo(result) : resolve(result)))
        .catch(reject)
        .finally(() => {
          signal?.removeEventListener('abort', interrupt);
          this.#interrupts.delete(interrupt);
          this.#calls.delete(work);
        });
      this.#calls.add(work);
    });
  }

  /** Starts a watch, which ends when `stop` is aborted: by the caller, or by `close`. */
  watch(request: WatchRequest, stop: AbortController): AsyncGenerator<WatchResponse, void> {
    this.#checkOpen();
    if (!this.backend.watch) throw this.#unsupported('watch');
    this.#watches.add(stop);
    stop.signal.addEventListener('abort', () => this.#watches.delete(stop));
    return this.backend.watch(request, stop.signal);
  }

  /** Throws `Refused` unless the backend has this capability. */
  need(ability: keyof Abilities): void {
    if (!this.backend.abilities[ability]) throw this.#unsupported(ability);
  }

  close(): Promise<void> {
    for (const watch of this.#watches) watch.abort();
    for (const interrupt of this.#interrupts) interrupt();
    this.#closing ??= Promise.allSettled(this.#calls).then(() => this.backend.close());
    return this.#closing;
  }

  #unsupported(ability: keyof Abilities): Error {
    return refused(`the backend ${this.backend.name} does not support ${ability}, as its properties say`);
  }

  #checkOpen(): void {
    if (this.#closing) throw closed();
  }
}

function closed(): Unavailable {
  return new Unavailable('unavailable: the store is closed; open it again');
}
