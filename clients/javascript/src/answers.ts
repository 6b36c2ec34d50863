// The `{ success, ... }` results of the storage contract.

import { Aborted, MeshstoreError, refused } from './errors.js';
import type { Scope } from './scope.js';
import type { Abortable } from './types.js';

/** On success, the fields of `Result`. On failure, the error and the fields that the contract always requires. */
export type Answer<Result, Empty = object> =
  | ({ success: true; error?: undefined } & Result)
  | ({ success: false; error: MeshstoreError } & Empty & { [Field in Exclude<keyof Result, keyof Empty>]?: undefined });

export type KeyAnswer = { success: true; error?: undefined } | { success: false; error: MeshstoreError };

/** The result of a multi-key write. It succeeds only if every key does. */
export interface BatchAnswer {
  success: boolean;
  results: Map<string, KeyAnswer>;
  errors?: MeshstoreError[];
  /** Why the whole call failed. */
  error?: MeshstoreError;
}

/**
 * Runs a call that throws, and wraps its result or its `MeshstoreError`. Other errors, such as from a caller's getter, are
 * rethrown.
 */
export async function answer<Result, Empty>(
  scope: Scope,
  options: Abortable | null,
  empty: Empty,
  call: () => Promise<Result>,
): Promise<Answer<Result, Empty>> {
  const signal = options?.signal;
  const wasAborted = signal?.aborted;
  try {
    return scope.result({ success: true, ...(await call()) });
  } catch (thrown) {
    let error = thrown;
    if (signal?.aborted && thrown === signal.reason) {
      const details = { may_have_applied: String(!wasAborted) };
      error = Object.assign(new Aborted('the call was aborted by its signal', details), { cause: thrown });
    }
    if (!(error instanceof MeshstoreError)) throw error;
    return { success: false, ...empty, error } as Answer<Result, Empty>;
  }
}

/** Builds a multi-key result. `given` is the caller's argument, which supplies the keys if the whole call failed. */
export function batchAnswer(
  scope: Scope,
  outcome: Answer<{ keys: { key: string; error?: string }[] }>,
  given: unknown,
): BatchAnswer {
  if (!outcome.success) {
    const { error } = outcome;
    const results = scope.result(new Map(keysOf(given).map((key) => [key, { success: false as const, error }])));
    return { success: false, results, errors: [error], error };
  }
  const results = scope.result(new Map<string, KeyAnswer>());
  for (const { key, error } of outcome.keys) {
    results.set(key, error === undefined ? { success: true } : { success: false, error: refused(error) });
  }
  const errors = [...results.values()].flatMap((result) => result.error ?? []);
  return errors.length === 0 ? { success: true, results } : { success: false, results, errors };
}

function keysOf(given: unknown): string[] {
  const items: (string | { key?: unknown } | null | undefined)[] = Array.isArray(given) ? given : [];
  return items.map((item) => (typeof item === 'string' ? item : item?.key)).filter((key) => typeof key === 'string');
}
