// A storage adapter for keyv 5, on any backend: `new Keyv({ store: new KeyvMeshstore(storage) })`.
//
// keyv puts its own namespace in front of each key, and the time of expiry into each value. It checks that time when it reads.
// The store gets the time to live, too, and deletes what nobody reads again.

import type { KeyvStoreAdapter, StoredData } from 'keyv';

import { unlessMissing } from './errors.js';
import { members, nonEmptyText } from './input.js';
import type { Namespace } from './namespace.js';
import type { Storage } from './storage.js';

/** How many keys one call deletes. */
const BATCH = 1_000;
/** The longest time to live that a store takes. With a longer one the value stays. */
const LONGEST_TTL_MS = 3_650 * 86_400_000;

export class KeyvMeshstore implements KeyvStoreAdapter {
  /** keyv offers `iterator` only for the dialects on a list of its own, and uses the name for nothing else. */
  readonly opts = { dialect: 'etcd' };
  /** The namespace of keyv, which sets it. */
  namespace: string | undefined;
  readonly #values: Namespace;

  /** `namespace` is the one of the store in which all keys are kept. Default: `keyv`. You close the store yourself. */
  constructor(storage: Storage, options: { namespace?: string } = {}) {
    this.#values = storage.namespace(members(options, { namespace: nonEmptyText }).namespace ?? 'keyv');
  }

  get<Value>(key: string): Promise<StoredData<Value> | undefined> {
    return this.#values.tryGet(key) as Promise<StoredData<Value> | undefined>;
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const ttlMs = ttl && ttl <= LONGEST_TTL_MS ? Math.max(1, Math.ceil(ttl)) : undefined;
    await this.#values.set(key, value, { ttlMs });
    return true;
  }

  async delete(key: string): Promise<boolean> {
    return (await unlessMissing(this.#values.delete(key))) ?? false;
  }

  /** Deletes the keys of keyv's namespace. */
  async clear(): Promise<void> {
    const pattern = this.namespace ? `${this.namespace.replaceAll(/[\\*]/g, '\\$&')}:*` : undefined;
    const keys = (await unlessMissing(this.#values.list({ pattern }))) ?? [];
    for (let start = 0; start < keys.length; start += BATCH)
      await this.#values.deleteMany(keys.slice(start, start + BATCH));
  }

  async *iterator<Value>(namespace?: string): AsyncGenerator<[string, Awaited<Value>], void> {
    const filter = { field: '$key', operator: 'startsWith' as const, value: namespace ? `${namespace}:` : '' };
    let cursor: string | undefined;
    do {
      const page = await unlessMissing(this.#values.queryPage(filter, { cursor }));
      if (!page) return;
      for (const { key, value } of page.items) yield [key, value as Awaited<Value>];
      cursor = page.nextCursor;
    } while (cursor);
  }

  /** keyv listens here for errors of a connection. This adapter has none: a call that fails rejects its own promise. */
  on(): this {
    return this;
  }
}

export default KeyvMeshstore;
