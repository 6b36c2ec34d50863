// Splits input that is too large for one call.

/** The maximum number of values of an `$in`. One call can also insert this many documents. */
export const MAX_ITEMS = 1_000;
/** The longest list of values for which the store still uses an index. */
const MAX_KEYS = 256;
/** Limiting keys to this many characters leaves space for other conditions in a 256 KiB filter. */
const MAX_KEY_CHARACTERS = 48_000;

export function chunks<T>(items: readonly T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, at) => items.slice(at * size, (at + 1) * size));
}

/** Splits keys into lists that fit into one filter each. */
export function keyChunks<T>(keys: readonly T[]): T[][] {
  const longest = keys.reduce((length, key) => Math.max(length, JSON.stringify(key).length), 1);
  return chunks(keys, Math.min(MAX_KEYS, Math.ceil(MAX_KEY_CHARACTERS / longest)));
}

/** Yields batches that double in size, so that a reader who stops early causes little needless work. */
export async function* batches<T>(items: AsyncIterable<T>, firstSize: number): AsyncGenerator<T[], void> {
  let size = firstSize;
  let batch: T[] = [];
  for await (const item of items) {
    batch.push(item);
    if (batch.length < Math.min(size, MAX_ITEMS)) continue;
    yield batch;
    batch = [];
    size *= 2;
  }
  if (batch.length > 0) yield batch;
}
