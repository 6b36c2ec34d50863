// Executes the calls of a store in the order in which they are made, as IndexedDB does with its transactions. So a page
// sees an event handler's write even if the handler did not await it.
//
// Consecutive reads run together, and so do consecutive writes, which the layered backend commits in their order.

import { isWrite, type Backend } from '../backend.js';

export function ordered(store: Backend): Backend {
  /** Each promise settles when all reads, or all writes, issued so far have finished. */
  const ended = { reads: Promise.resolve(), writes: Promise.resolve() };

  return {
    name: store.name,
    abilities: store.abilities,
    pageLimit: store.pageLimit,
    call(method, request, control) {
      const kind = isWrite(method) ? 'writes' : 'reads';
      const earlier = kind === 'writes' ? ended.reads : ended.writes;
      const response = earlier.then(() => {
        control?.signal?.throwIfAborted();
        return store.call(method, request, control);
      });
      ended[kind] = Promise.allSettled([ended[kind], response]).then(() => undefined);
      return response;
    },
    close: () => store.close(),
  };
}
