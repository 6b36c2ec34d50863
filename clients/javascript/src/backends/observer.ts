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
import { Expiries } from './expiries.js';
import { ETCD_NAMESPACE } from './layered/table.js';

/** The maximum number of undelivered writes before the watch fails. */
const MAX_BACKLOG = 10_000;

/** What a write may change. Without `key`, it clears the namespace; without `namespace`, all except `etcd`. */
export interface WriteTarget {
  namespace: string | undefined;
  key?: string;
}

/** `remainingMs` is the time to live of `now`; 0 if it has none. */
type AppliedWrite = WriteTarget & { before?: StorageEntry; now?: StorageEntry; remainingMs?: bigint };
type WireChange = MessageInitShape<typeof WatchChangeSchema>;

export class Observer {
  readonly namespace: string;
  readonly expiries: Expiries;
  readonly #keys: WatchValues['keys'];
  readonly #signal: AbortSignal;
  readonly #waiting: WatchResponse[] = [];
  #state: 'starting' | 'running' | { error: unknown } = 'starting';
  #wake: (() => void) | undefined;

  constructor({ namespace, keys }: WatchValues, signal: AbortSignal, onDue: () => void) {
    this.namespace = namespace;
    this.expiries = new Expiries(onDue);
    this.#keys = keys;
    this.#signal = signal;
    signal.addEventListener('abort', () => {
      this.expiries.stop();
      this.#wake?.();
    });
  }

  /** The selected keys, as the pattern of a list. */
  get pattern(): string {
    const keys = this.#keys?.keys;
    const literal = (keys?.value ?? '').replace(/[\\*]/g, '\\$&');
    return keys?.case === 'key' ? literal : `${literal}*`;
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
    const changes = writes.filter((write) => this.covers(write)).flatMap((write) => this.#follow(write));
    if (changes.length === 0) return;
    if (this.#waiting.length < MAX_BACKLOG) return this.#push({ case: 'changes', value: { revision, changes } });
    this.fail(
      new NoLongerCovered(`the watch is ${MAX_BACKLOG} writes behind; watch again with current, and read faster`),
    );
  }

  /** Ends the watch with an error, after the queued messages are delivered. */
  fail(error: unknown): void {
    this.#state = { error };
    this.expiries.stop();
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

  /** Updates the timers after a write. Returns its changes, after the expiry of the previous value if that came first. */
  #follow(write: AppliedWrite): WireChange[] {
    const { namespace, key, before, now, remainingMs = 0n } = write;
    if (key === undefined) {
      this.expiries.clear();
      return changeOf(write);
    }
    const tracked = this.expiries.forget(key);
    if (now) this.expiries.track(now, remainingMs);
    const expiry = before ? [] : changeOf({ namespace, key, before: tracked });
    return [...expiry, ...changeOf(write)];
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
