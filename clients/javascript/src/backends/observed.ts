// Implements watches for embedded stores, which have no change stream.
//
// Such a store has a single handle, so all its writes pass through here. While a watch is open, writes are serialised,
// and the watched keys that a write touches are read before and after it. So a watch sees each change once and in
// order, and never sees a rejected write. Without a watch, writes run concurrently as usual.
// When a watched value is due to expire, its key is read in the same way.

import { isMessage, type DescMethodUnary, type Message } from '@bufbuild/protobuf';

import { Connection, type Abilities, type Backend, type CallControl } from '../backend.js';
import { expected, InvalidArgument, NotFound, refused } from '../errors.js';
import * as v1 from '../generated/meshstore/v1/storage_pb.js';
import type { WatchRequest, WatchResponse } from '../generated/meshstore/v1/watch_pb.js';
import { readEntries, readKeys } from '../reading.js';
import { Scope } from '../scope.js';
import { Observer, type WriteTarget } from './observer.js';

const { method: calls } = v1.Storage;

/** How long the write targets of an abandoned transaction are kept. The store aborts it in half this time. */
const TRANSACTION_RETENTION_MS = 600_000;
/** How many expiries are looked up at once. Writes take their turns in between. */
const EXPIRIES_PER_TURN = 100;

export class Observed implements Backend {
  readonly name: string;
  readonly abilities: Abilities;
  readonly pageLimit: number;
  readonly #store: Backend;
  /** For the reads of the watches themselves. */
  readonly #reader: Scope;
  readonly #observers = new Set<Observer>();
  /** The writes that began while no watch was open. A new watch waits for them. */
  readonly #unobserved = new Set<Promise<unknown>>();
  /** The write targets of each open transaction, oldest transaction first. */
  readonly #transactions = new Map<string, { sinceMs: number; targets: WriteTarget[] }>();
  #queueTail: Promise<unknown> = Promise.resolve();

  constructor(store: Backend) {
    this.name = store.name;
    this.abilities = { ...store.abilities, watch: true };
    this.pageLimit = store.pageLimit;
    this.#store = store;
    this.#reader = new Scope(new Connection(store));
  }

  async call(method: DescMethodUnary, request: Message, { transactionId }: CallControl = {}): Promise<Message> {
    const call = (): Promise<Message> => this.#store.call(method, request, { transactionId });
    if (isMessage(request, v1.RollbackTransactionRequestSchema))
      return call().finally(() => this.#transactions.delete(request.transaction));
    if (isMessage(request, v1.CommitTransactionRequestSchema)) {
      const response = await this.#write(call, () => this.#transactions.get(request.transaction)?.targets ?? []);
      this.#transactions.delete(request.transaction);
      return response;
    }
    const targets = writeTargets(request);
    if (targets.length === 0) return call();
    if (transactionId === undefined) return this.#write(call, () => targets);
    this.#recordTargets(transactionId, targets);
    // A commit that is being observed has already read its keys, so a late write must not slip into it.
    return this.#write(call, () => []);
  }

  async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    if (request.what.case !== 'values')
      throw refused(`the backend ${this.name} cannot watch collections; a cluster can`);
    if (request.start.case === 'afterRevision') {
      throw refused(`the backend ${this.name} keeps no past changes: watch with current instead of after`);
    }
    if (signal.aborted) return;
    const observer: Observer = new Observer(request.what.value, signal, () => this.#observeExpiries(observer));
    this.#observers.add(observer);
    signal.addEventListener('abort', () => this.#observers.delete(observer));
    await this.#serialize(async () => {
      await Promise.allSettled(this.#unobserved);
      // This read also checks the name of the namespace.
      await this.#reader.call(calls.count, { namespace: observer.namespace });
      // This comes first, so that no value of the content expires unnoticed.
      await this.#trackExpiries(observer);
      const content = request.start.case === 'current' ? await this.#content(observer) : [];
      observer.start(await this.#revision(), content);
    });
    yield* observer.messages();
  }

  async close(): Promise<void> {
    await this.#queueTail;
    await this.#store.close();
  }

  #write<R>(call: () => Promise<R>, targets: () => WriteTarget[]): Promise<R> {
    if (this.#observers.size > 0) return this.#serialize(() => this.#observe(call, targets()));
    const response = call();
    this.#unobserved.add(response);
    return response.finally(() => this.#unobserved.delete(response));
  }

  async #observe<R>(call: () => Promise<R>, targets: WriteTarget[]): Promise<R> {
    const observers = [...this.#observers].filter((observer) => targets.some((one) => observer.covers(one)));
    const covered = targets.filter((one) => observers.some((observer) => observer.covers(one)));
    if (covered.length === 0) return call();
    const distinct = [...new Map(covered.map((one) => [JSON.stringify([one.namespace, one.key]), one])).values()];
    const before = await Promise.all(distinct.map((one) => this.#read(one)));
    const response = await call();
    try {
      const now = await Promise.all(distinct.map((one) => this.#readWithTtl(one)));
      const revision = await this.#revision();
      const changes = distinct.map((one, index) => ({ ...one, before: before[index], ...now[index] }));
      for (const observer of observers) observer.notify(revision, changes);
    } catch (error) {
      // The write was applied, so its caller gets the response. The watches would miss it, so they end.
      for (const observer of observers) observer.fail(error);
    }
    return response;
  }

  /** Starts the timers of the selected values that already have a time to live. */
  async #trackExpiries(observer: Observer): Promise<void> {
    const { namespace, pattern } = observer;
    const track = async ({ key, remainingMs }: v1.ValueTimeToLive): Promise<void> => {
      const entry = await this.#read({ namespace, key });
      if (entry) observer.expiries.track(entry, remainingMs);
    };
    for await (const keys of readKeys(this.#reader, namespace, pattern)) {
      if (keys.length === 0) continue;
      const { values } = await this.#reader.call(calls.getTimeToLive, { namespace, keys });
      await Promise.all(values.filter(({ remainingMs }) => remainingMs > 0n).map(track));
    }
  }

  /** Observes the keys that are due around an empty write, which reports those that are gone. */
  #observeExpiries(observer: Observer): void {
    const observe = (): Promise<void> => {
      const targets = observer.expiries
        .takeDue(EXPIRIES_PER_TURN)
        .map((key) => ({ namespace: observer.namespace, key }));
      return this.#observe(() => Promise.resolve(), targets);
    };
    this.#serialize(observe).catch((error: unknown) => observer.fail(error));
  }

  #serialize<R>(work: () => Promise<R>): Promise<R> {
    const result = this.#queueTail.then(work);
    this.#queueTail = result.catch(() => undefined);
    return result;
  }

  #recordTargets(transactionId: string, targets: WriteTarget[]): void {
    const nowMs = performance.now();
    for (const [id, { sinceMs }] of this.#transactions) {
      if (nowMs - sinceMs < TRANSACTION_RETENTION_MS) break;
      this.#transactions.delete(id);
    }
    const transaction = this.#transactions.get(transactionId) ?? { sinceMs: nowMs, targets: [] };
    transaction.targets.push(...targets);
    this.#transactions.set(transactionId, transaction);
  }

  /** Returns `undefined` for a missing or invalid key. Reporting an error is left to the write itself. */
  async #read({ namespace, key }: WriteTarget): Promise<v1.StorageEntry | undefined> {
    if (key === undefined) return undefined;
    try {
      return (await this.#reader.call(calls.get, { namespace, key })).entry;
    } catch (error) {
      if (error instanceof NotFound || error instanceof InvalidArgument) return undefined;
      throw error;
    }
  }

  async #readWithTtl(target: WriteTarget): Promise<{ now?: v1.StorageEntry; remainingMs?: bigint }> {
    const now = await this.#read(target);
    if (!now) return {};
    const { values } = await this.#reader.call(calls.getTimeToLive, { namespace: target.namespace, keys: [now.key] });
    // A value that has expired between the two reads is due at once.
    return { now, remainingMs: values[0]?.remainingMs ?? 1n };
  }

  async #content(observer: Observer): Promise<v1.StorageEntry[]> {
    const content: v1.StorageEntry[] = [];
    for await (const entries of readEntries(this.#reader, { namespace: observer.namespace })) {
      content.push(...entries.filter(({ key }) => observer.selects(key)));
    }
    return content;
  }

  async #revision(): Promise<bigint> {
    return expected((await this.#reader.call(calls.list, { limit: 0 })).header).revision;
  }
}

/** The values that a request may change. */
function writeTargets(request: Message): WriteTarget[] {
  const at = (namespace: string, keys: string[]): WriteTarget[] => keys.map((key) => ({ namespace, key }));
  if (isMessage(request, v1.StorageSetRequestSchema)) return at(request.namespace, [expected(request.set).key]);
  if (isMessage(request, v1.StorageSetManyRequestSchema))
    return at(
      request.namespace,
      request.sets.map(({ key }) => key),
    );
  if (isMessage(request, v1.StorageDeleteRequestSchema)) return at(request.namespace, [request.key]);
  if (isMessage(request, v1.StorageDeleteManyRequestSchema)) return at(request.namespace, request.keys);
  if (isMessage(request, v1.StorageIncrementRequestSchema)) return at(request.namespace, [request.key]);
  if (isMessage(request, v1.StorageRestoreRequestSchema)) return at(request.namespace, [request.key]);
  if (isMessage(request, v1.StorageClearRequestSchema)) return [{ namespace: request.namespace }];
  if (isMessage(request, v1.StorageClearAllRequestSchema)) return [{ namespace: undefined }];
  if (isMessage(request, v1.DeleteNamespaceRequestSchema)) return [{ namespace: request.name }];
  return [];
}
