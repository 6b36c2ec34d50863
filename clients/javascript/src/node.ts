// The entry for Node.js.

import { openNative } from './backends/native.js';
import { Observed } from './backends/observed.js';
import { invalid } from './errors.js';
import { checkOptions, type Options } from './options.js';
import { Storage } from './storage.js';

export * from './exports.js';

/** Opens a store. Throws `InvalidArgument`, `Unauthenticated`, or `Unavailable` if it cannot be opened or reached. */
export async function open(given: Options): Promise<Storage> {
  const options = checkOptions(given);
  if (options.backend === 'indexeddb') {
    throw invalid('backend', 'indexeddb exists only in browsers; Node.js has memory, file, sqlite and cluster');
  }
  const backend = await openNative(options);
  return new Storage(options.backend === 'cluster' ? backend : new Observed(backend), options);
}
