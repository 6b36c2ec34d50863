// The entry point for browsers, and for other runtimes that have `fetch`. Nothing that it imports needs Node.js.

import { ConnectBackend } from './backends/connect/backend.js';
import { openIndexedDb } from './backends/databases/indexeddb.js';
import { invalid } from './errors.js';
import { checkOptions, type Options } from './options.js';
import { Storage } from './storage.js';

export * from './exports.js';

/** Opens a store. Throws `InvalidArgument`, `Unauthenticated`, or `Unavailable` if it cannot be opened or reached. */
export async function open(given: Options): Promise<Storage> {
  const options = checkOptions(given);
  switch (options.backend) {
    case 'cluster':
      return new Storage(await ConnectBackend.open(options), options);
    case 'indexeddb':
      return new Storage(await openIndexedDb(options.name ?? 'meshstore'), options);
    default:
      throw invalid('backend', `${options.backend} exists only in Node.js; browsers have indexeddb and cluster`);
  }
}
