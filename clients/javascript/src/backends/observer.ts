// One watch on an embedded store: the keys that it selects, and its queue of undelivered messages.

import { create, type MessageInitShape } from '@bufbuild/protobuf';

import { NoLongerCovered } from '../errors.js';
import type { StorageEntry } from '../generated/meshstore/v1/storage_pb.js';
import {
  NamespaceChange_Kind,
  WatchResponseSchema,
  type WatchChangeSchema,
  type WatchResponse,
  type WatchValues,
} from '../generated/meshstore/v1/watch_pb.js';
import { ETCD_NAMESPACE } from './layered/table.js';

/** The maximum number of undelivered writes before the watch fails. */
const MAX_BACKLOG = 10_000;

/** What a write may change. Without `key`, it clears the namespace; without `namespace`, all except `etcd`. */
export interface WriteTarget {
  namespace: string | undefined;
  key?: string;
}

type AppliedWrite = WriteTarget & { before?: StorageEntry; now?: StorageEntry };
type WireChange = MessageInitShape<typeof WatchChangeSchema>;

export class Observer {
  readonly namespace: string;
  readonly #keys: WatchValues['keys'];
  readonly #signal: AbortSignal;
  readonly #waiting: WatchResponse[] = [];
  #state: 'starting' | 'running' | { error: unknown } = 'starting';
  #wake: (() => void) | undefined;

  constructor({ namespace, keys }: WatchValues, signal: AbortSignal) {
    this.namespace = namespace;
    this.#keys = keys;
    this.#signal = signal;
    signal.addEventListener('abort', () => this.#wake?.());
  }

  selects(key: string): boolean {
    const keys = this.#keys?.keys;
    return keys?.case === 'key' ? key === keys.value : key.startsWith(keys?.value ?? '');
  }

  /** Whether the watch is running, and a write to this target concerns it. */
  covers({ namespace, key }: WriteTarget): boolean {
    const isInNamespace = namespace === undefined ? this.namespace !== ETCD_NAMESPACE : namespace === this.namespace;
    return this.#state === 'running' && isInNamespace && (key === undefined || this.selects(key));
  }

  start(revision: bigint, content: StorageEntry[]): void {
    this.#state = 'running';
    const records = content.map((now): WireChange => ({ change: { case: 'value', value: { key: now.key, now } } }));
    this.#push({ case: 'started', value: { revision } });
    this.#push({ case: 'content', value: { revision, records, last: true } });
  }

  notify(revision: bigint, writes: AppliedWrite[]): void {
    const changes = writes.filter((write) => this.covers(write)).flatMap(changeOf);
    if (changes.length === 0) return;
    if (this.#waiting.length < MAX_BACKLOG) return this.#push({ case: 'changes', value: { revision, changes } });
    this.fail(
      new NoLongerCovered(`the watch is ${MAX_BACKLOG} writes behind; watch again with current, and read faster`),
    );
  }

  /** Ends the watch with an error, after the queued messages are delivered. */
  fail(error: unknown): void {
    this.#state = { error };
    this.#wake?.();
  }

  async *messages(): AsyncGenerator<WatchResponse, void> {
    while (!this.#signal.aborted) {
      const message = this.#waiting.shift();
      if (message) yield message;
      else if (typeof this.#state === 'object') throw this.#state.error;
      else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  #push(message: MessageInitShape<typeof WatchResponseSchema>['told']): void {
    this.#waiting.push(create(WatchResponseSchema, { told: message }));
    this.#wake?.();
  }
}

function changeOf({ key, before, now }: AppliedWrite): WireChange[] {
  if (key === undefined) return [{ change: { case: 'namespace', value: { kind: NamespaceChange_Kind.CLEARED } } }];
  // The write did not change the value.
  if (before?.metadata?.modRevision === now?.metadata?.modRevision) return [];
  return [{ change: { case: 'value', value: { key, before, now } } }];
}
