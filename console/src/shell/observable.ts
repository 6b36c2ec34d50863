// Global state: an observable value outside of components, which re-renders those that use it when it changes.

import { useEffect, useState } from 'preact/hooks';

export class Observable<T> {
  #value: T;
  readonly #listeners = new Set<(value: T) => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set value(value: T) {
    this.#value = value;
    for (const listener of this.#listeners) listener(value);
  }

  /** Calls `listener` now and after each change. Returns the function that unsubscribes. */
  subscribe(listener: (value: T) => void): () => void {
    this.#listeners.add(listener);
    listener(this.#value);
    return () => this.#listeners.delete(listener);
  }
}

export function useObservable<T>(shared: Observable<T>): T {
  const [, setValue] = useState(shared.value);
  useEffect(() => shared.subscribe((value) => setValue(() => value)), [shared]);
  return shared.value;
}
