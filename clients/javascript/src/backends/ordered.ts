// Executes the calls of a store in the order in which they are made, as IndexedDB does with its transactions. So a page
// sees an event handler's write even if the handler did not await it.
//
// Consecutive reads run together, and so do consecutive writes, which the layered backend commits in their order.

import type { DescMessage, DescMethodUnary, MessageShape } from '@bufbuild/protobuf';

import { isWrite, type Abilities, type Backend, type CallControl } from '../backend.js';
import type { LayeredBackend } from './layered/backend.js';

export class Ordered implements Backend {
  readonly name: string;
  readonly abilities: Abilities;
  readonly pageLimit: number;
  readonly #store: LayeredBackend;
  /** Each promise settles when all reads, or all writes, issued so far have finished. */
  readonly #ended = { reads: Promise.resolve(), writes: Promise.resolve() };

  constructor(store: LayeredBackend) {
    this.name = store.name;
    this.abilities = store.abilities;
    this.pageLimit = store.pageLimit;
    this.#store = store;
  }

  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageShape<I>,
    transactionId?: string,
    control?: CallControl,
  ): Promise<MessageShape<O>> {
    const kind = isWrite(method) ? 'writes' : 'reads';
    const earlier = kind === 'writes' ? this.#ended.reads : this.#ended.writes;
    const response = earlier.then(() => {
      control?.signal?.throwIfAborted();
      return this.#store.call(method, request, transactionId, control);
    });
    this.#ended[kind] = Promise.allSettled([this.#ended[kind], response]).then(() => undefined);
    return response;
  }

  close(): Promise<void> {
    return this.#store.close();
  }
}
