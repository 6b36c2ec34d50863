// The entry point for Node.js.

import { openDatabase } from './backends/databases/open.js';
import { openNative } from './backends/native.js';
import { Observed } from './backends/observed.js';
import { invalid } from './errors.js';
import { checkOptions, type Options } from './options.js';
import { Storage } from './storage.js';

export * from './exports.js';

/** Opens a store. Throws `InvalidArgument`, `Unauthenticated`, or `Unavailable` if it cannot be opened or reached. */
export async function open(given: Options): Promise<Storage> {
  const options = checkOptions(given);
  switch (options.backend) {
    case 'indexeddb':
      throw invalid('backend', 'indexeddb exists only in browsers; in Node.js use memory, file or sqlite');
    case 'postgresql':
    case 'mongodb':
    case 'redis':
      return new Storage(await openDatabase(options), options);
    case 'cluster':
      return new Storage(await openNative(options), options);
    default:
      return new Storage(new Observed(await openNative(options)), options);
  }
}
