// A stream of changes, for `for await`.

import { create, type MessageInitShape } from '@bufbuild/protobuf';

import { invalid } from './errors.js';
import {
  WatchRequestSchema,
  type WatchChange,
  type WatchRequest,
  type WatchResponse,
} from './generated/meshstore/v1/watch_pb.js';
import { flag, signal, uint64 } from './input.js';
import type { Scope } from './scope.js';
import { onAbort } from './waiting.js';

/**
 * A change of a value or a document. `previous` is absent if there was none, or if the watch had to catch up by comparing.
 * `clear` means that all values of the namespace were deleted.
 */
export type Change<T> =
  | { type: 'set'; key: string; value: T; previous?: T; revision: bigint }
  | { type: 'delete'; key: string; previous?: T; revision: bigint }
  | { type: 'clear'; revision: bigint };

export interface WatchOptions {
  /** Delivers the current state first, as `set` changes. */
  current?: boolean;
  /** Begins with the changes after this revision. Only on a cluster. */
  after?: bigint;
  /** Ends the watch. */
  signal?: AbortSignal;
}

export const WATCH = { current: flag, after: uint64, signal };

interface Source<T> extends WatchOptions {
  what: MessageInitShape<typeof WatchRequestSchema>['what'];
  /** Runs before the first change is converted. */
  prepare?: (signal: AbortSignal) => Promise<void>;
  /** Returns `undefined` for events that are not passed on to the caller. */
  convert: (change: WatchChange['change'], revision: bigint) => Change<T> | undefined;
}

/**
 * A watch. It starts at once, and ends when `close` is called, its signal aborts, its store closes, or the loop that
 * reads it exits.
 */
export class Watch<T> implements AsyncIterable<Change<T>> {
  /** Resolves when the watch has started: every later change will be seen. If it rejects, the loop throws the same error. */
  readonly started: Promise<void>;
  readonly #stop = new AbortController();
  readonly #changes: AsyncGenerator<Change<T>, void>;

  /** @internal */
  constructor(scope: Scope, source: Source<T>) {
    scope.forbidTransaction('a watch');
    const { connection, signals } = scope.until({ signal: source.signal });
    const request = create(WatchRequestSchema, { what: source.what, start: startOf(source) });
    const messages = connection.watch(request, this.#stop.signal);
    const stopListening = onAbort([...signals, connection.closing], () => this.close());
    onAbort([this.#stop.signal], stopListening);
    this.started = messages.next().then(() => this.#prepare(source));
    this.started.catch(() => this.close());
    this.#changes = this.#read(scope, messages, source.convert);
  }

  [Symbol.asyncIterator](): AsyncIterator<Change<T>, void> {
    return {
      next: () => this.#changes.next(),
      return: () => {
        // A generator does not return while it waits for a change, so the wait is ended first.
        this.close();
        return this.#changes.return();
      },
    };
  }

  /** Ends the watch. A loop that waits for a change ends without an error. */
  close(): void {
    this.#stop.abort();
  }

  async #prepare({ prepare }: Source<T>): Promise<void> {
    try {
      await prepare?.(this.#stop.signal);
    } catch (error) {
      if (!this.#stop.signal.aborted) throw error;
    }
  }

  async *#read(
    scope: Scope,
    messages: AsyncIterable<WatchResponse>,
    convert: Source<T>['convert'],
  ): AsyncGenerator<Change<T>, void> {
    try {
      await this.started;
      for await (const { told } of messages) {
        if (told.case !== 'content' && told.case !== 'changes') continue;
        for (const { change } of told.case === 'content' ? told.value.records : told.value.changes) {
          if (this.#stop.signal.aborted) return;
          const converted = convert(change, told.value.revision);
          if (converted) yield scope.result(converted);
        }
      }
    } finally {
      this.close();
    }
  }
}

/** Builds the change of one record from its previous and current state. */
export function changeOf<Stored, T>(
  { key, now, before, revision }: { key: string; now?: Stored; before?: Stored; revision: bigint },
  read: (stored: Stored) => T,
): Change<T> {
  const common = { key, revision, ...(before && { previous: read(before) }) };
  return now ? { type: 'set', value: read(now), ...common } : { type: 'delete', ...common };
}

function startOf({ current, after }: WatchOptions): WatchRequest['start'] {
  if (current && after !== undefined) throw invalid('after', 'cannot be combined with current');
  if (after !== undefined) return { case: 'afterRevision', value: after };
  return current ? { case: 'current', value: true } : { case: undefined };
}
