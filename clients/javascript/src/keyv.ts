// A storage adapter for keyv 5, on any backend: `new Keyv({ store: new KeyvMeshstore(storage) })`.
//
// keyv prefixes each key with its namespace and stores the expiry time in each value, which it checks on read. The TTL
// is also passed to the store, which deletes expired entries that are never read again.
//
// keyv's prefix is missing with `useKeyPrefix: false`, and is ambiguous if the namespace contains a colon. The adapter then adds a
// prefix of its own. Earlier releases did not, so a key that is not found is also looked up as keyv gave it.

import type { KeyvStoreAdapter, StoredData } from 'keyv';

import { refused, unlessMissing } from './errors.js';
import { members, nonEmptyText } from './input.js';
import type { Namespace } from './namespace.js';
import type { Storage } from './storage.js';

/** How many keys one call deletes. */
const BATCH = 1_000;
/** The maximum TTL that a store accepts. A value with a longer TTL is stored without expiry. */
const LONGEST_TTL_MS = 3_650 * 86_400_000;

export class KeyvMeshstore implements KeyvStoreAdapter {
  /** keyv offers `iterator` only for a fixed list of dialects, and uses the dialect for nothing else. */
  readonly opts = { dialect: 'etcd' };
  /**
   * The keyv namespace, set by keyv.
   *
   * If several instances share the adapter, `iterator` lists the namespace that was added last, and `Keyv.clear` emits an `error`
   * event (and throws with `throwOnErrors`).
   */
  namespace: string | undefined;
  #isInUse = false;
  /** The namespaces of the other instances of Keyv that use this adapter. */
  readonly #earlierNamespaces = new Set<string | undefined>();
  readonly #values: Namespace;

  /** `namespace` is the store namespace that holds all keys. Default: `keyv`. The caller is responsible for closing the store. */
  constructor(storage: Storage, options: { namespace?: string } = {}) {
    this.#values = storage.namespace(members(options, { namespace: nonEmptyText }).namespace ?? 'keyv');
  }

  async get<Value>(key: string): Promise<StoredData<Value> | undefined> {
    const stored = this.#storedKey(key);
    const value = await this.#values.tryGet(stored);
    return (value === undefined && stored !== key ? await this.#values.tryGet(key) : value) as
      StoredData<Value> | undefined;
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const ttlMs = ttl && ttl <= LONGEST_TTL_MS ? Math.max(1, Math.ceil(ttl)) : undefined;
    const stored = this.#storedKey(key);
    await this.#values.set(stored, value, { ttlMs });
    // Otherwise an entry written by an earlier release would reappear when this one expires.
    if (stored !== key) await this.#values.delete(key);
    return true;
  }

  async delete(key: string): Promise<boolean> {
    const keys = new Set([key, this.#storedKey(key)]);
    const deleted = await Promise.all([...keys].map((stored) => unlessMissing(this.#values.delete(stored))));
    return deleted.includes(true);
  }

  /**
   * Deletes the keys of keyv's namespace; all keys if it has none. Throws `Refused` if namespaces share the adapter.
   *
   * With `useKeyPrefix: false` or a colon in the namespace, the adapter prefixes keys with `:NAMESPACE:`. Entries without that
   * prefix remain readable and are replaced on write, but this method skips those that have no prefix at all.
   */
  async clear(): Promise<void> {
    // keyv does not tell the adapter which Keyv instance is calling.
    if ([...this.#earlierNamespaces].some((namespace) => namespace !== this.namespace)) {
      throw refused('clear() cannot tell which namespace is meant: give each Keyv its own KeyvMeshstore');
    }
    for (const prefix of prefixesOf(this.namespace)) {
      const pattern = `${prefix.replaceAll(/[\\*]/g, '\\$&')}*`;
      const keys = (await unlessMissing(this.#values.list({ pattern }))) ?? [];
      for (let start = 0; start < keys.length; start += BATCH)
        await this.#values.deleteMany(keys.slice(start, start + BATCH));
    }
  }

  async *iterator<Value>(namespace?: string): AsyncGenerator<[string, Awaited<Value>], void> {
    for (const prefix of prefixesOf(namespace)) {
      const filter = { field: '$key', operator: 'startsWith' as const, value: prefix };
      const ownPrefixLength = namespace && prefix === ownPrefix(namespace) ? prefix.length : 0;
      let cursor: string | undefined;
      do {
        const page = await unlessMissing(this.#values.queryPage(filter, { cursor }));
        if (!page) return;
        for (const { key, value } of page.items) yield [key.slice(ownPrefixLength), value as Awaited<Value>];
        cursor = page.nextCursor;
      } while (cursor);
    }
  }

  /** keyv listens here for connection errors. This adapter emits none: a failed call rejects its own promise. */
  on(): this {
    // Each Keyv calls this once, just before it overwrites `namespace`.
    if (this.#isInUse) this.#earlierNamespaces.add(this.namespace);
    this.#isInUse = true;
    return this;
  }

  #storedKey(key: string): string {
    const isKnown = (namespace: string): boolean =>
      namespace === this.namespace || this.#earlierNamespaces.has(namespace);
    const keyNamespace = [...key.matchAll(/:/g)].map(({ index }) => key.slice(0, index)).findLast(isKnown);
    if (keyNamespace && !keyNamespace.includes(':')) return key;
    // An unprefixed key does not identify its Keyv instance. Use the first namespace, since that never changes.
    const [first] = this.#earlierNamespaces.size > 0 ? this.#earlierNamespaces : [this.namespace];
    const namespace = keyNamespace ?? first;
    return namespace ? ownPrefix(namespace) + key : key;
  }
}

/** The prefix that the adapter adds when keyv's own prefix does not identify the namespace. */
function ownPrefix(namespace: string): string {
  return `:${encodeURIComponent(namespace)}:`;
}

function prefixesOf(namespace: string | undefined): string[] {
  return namespace ? [`${namespace}:`, ownPrefix(namespace)] : [''];
}

export default KeyvMeshstore;
