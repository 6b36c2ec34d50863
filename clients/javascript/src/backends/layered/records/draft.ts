// Changes that are not committed yet, on top of a snapshot or of another draft.

import type { Range } from '../database.js';
import { dataPrefixOf, keyOf, MARK, RETIRED } from './layout.js';
import { overridden, type Slice, type View } from './view.js';

type Values = Map<string, Uint8Array | undefined>;

export class Draft implements View {
  readonly changes: Values = new Map();
  /** The approximate size of the changed keys and their values. */
  bytes = 0;
  /** The approximate size of the large-value contents that only the undo log still needs. */
  retiredBytes = 0;
  readonly #base: View;
  readonly #cache: Values;
  readonly #unusedPrefixes = new Set<string>();

  /** `known` are values of the base that need not be read again. */
  constructor(base: View, known: Values = new Map()) {
    this.#base = base;
    this.#cache = known;
  }

  async get(keys: string[]): Promise<(Uint8Array | undefined)[]> {
    const originals = await this.originals(keys.filter((key) => !this.changes.has(key)));
    return keys.map((key) => this.changes.get(key) ?? originals.get(key));
  }

  async firstKeys(range: Range): Promise<Slice> {
    return overridden(await this.#base.firstKeys(range), this.changes);
  }

  /** Reads records in one request and caches them. */
  async prefetch(keys: string[]): Promise<void> {
    for (const [key, value] of await this.originals(keys)) this.#cache.set(key, value);
  }

  /** The values without the changes of this draft. */
  async originals(keys: string[]): Promise<Values> {
    const values: Values = new Map(keys.map((key) => [key, this.#cache.get(key)]));
    const unknown = [...values.keys()].filter(
      (key) => !this.#cache.has(key) && !this.#unusedPrefixes.has(dataPrefixOf(key)),
    );
    const read = unknown.length > 0 ? await this.#base.get(unknown) : [];
    unknown.forEach((key, index) => values.set(key, read[index]));
    return values;
  }

  /** `undefined` deletes the record. */
  set(key: string, value: Uint8Array | undefined): void {
    if (!this.changes.has(key)) this.bytes += key.length;
    this.bytes += (value?.length ?? 0) - (this.changes.get(key)?.length ?? 0);
    this.changes.set(key, value);
  }

  /** Marks the content of a large value as garbage once `revision`, the last to contain it, is no longer readable. */
  retire(contentKey: string, revision: bigint, bytes: bigint): void {
    this.set(keyOf(RETIRED, revision, contentKey), MARK);
    this.retiredBytes += Number(bytes);
  }

  /** Records that the base has no records under this namespace prefix, so that reads can skip the base. */
  markUnused(prefix: string): void {
    this.#unusedPrefixes.add(prefix);
  }

  /** Merges in the changes of a draft that is layered on this one. */
  absorb(upper: Draft): void {
    for (const [key, value] of upper.changes) this.set(key, value);
    for (const prefix of upper.#unusedPrefixes) this.markUnused(prefix);
    this.retiredBytes += upper.retiredBytes;
  }
}
