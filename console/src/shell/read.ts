// Hooks that fetch data and keep it fresh: by polling, by retries, and by watches.

import { Code, ConnectError } from '@connectrpc/connect';
import { useEffect, useState } from 'preact/hooks';

import { client, isTransient } from './api';
import { currentNode } from './nodes';
import { useObservable } from './observable';
import type { MessageInitShape } from '@bufbuild/protobuf';
import { Watch, type WatchRequestSchema } from '../generated/meshstore/v1/watch_pb';

const RETRY_MS = 500;

export interface Read<T> {
  /** The last result for this query key; `undefined` before the first. */
  value: T | undefined;
  error: ConnectError | undefined;
  /** Reads again, and keeps the value meanwhile. */
  reload: () => void;
}

export interface ReadOptions {
  /** The polling interval, counted from each response. */
  everyMs?: number;
  /** Reads again when this changes, and keeps the value meanwhile. For the result of `useChanges`. */
  reloadOn?: unknown;
}

/**
 * Runs `fetcher`, and again when `queryKey` or the current node changes, or after a transient error. A new `queryKey`
 * discards the value.
 */
export function useRead<T>(
  fetcher: (call: { signal: AbortSignal }) => Promise<T>,
  queryKey: unknown[],
  { everyMs, reloadOn }: ReadOptions = {},
): Read<T> {
  const key = JSON.stringify(queryKey, (_, part: unknown) => (typeof part === 'bigint' ? String(part) : part));
  const [answer, setAnswer] = useState<{ key: string; value?: T; error?: ConnectError }>();
  const [reloads, setReloads] = useState(0);
  const url = useObservable(currentNode)?.url;
  useEffect(() => {
    const controller = new AbortController();
    let timer: number | undefined;
    let timeouts = 0;
    const read = async (): Promise<void> => {
      let pauseMs = everyMs;
      try {
        const value = await fetcher({ signal: controller.signal });
        if (!controller.signal.aborted) setAnswer({ key, value });
      } catch (thrown) {
        if (controller.signal.aborted) return;
        const error = ConnectError.from(thrown);
        const isRetryable = isTransient(error);
        setAnswer((last) => ({ key, error, value: isRetryable && last?.key === key ? last.value : undefined }));
        timeouts = error.code === Code.DeadlineExceeded ? timeouts + 1 : 0;
        // A query that has timed out twice in a row is not retried: it would time out again.
        pauseMs = isRetryable && timeouts < 2 ? RETRY_MS : undefined;
        if (isRetryable) pauseMs ??= everyMs;
      }
      if (pauseMs !== undefined && !controller.signal.aborted) timer = setTimeout(read, pauseMs);
    };
    void read();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key, url, reloads, everyMs, reloadOn]);
  const current = answer?.key === key ? answer : undefined;
  return { value: current?.value, error: current?.error, reload: () => setReloads((count) => count + 1) };
}

/**
 * A number that grows when the watch shows a change, at most once in `RETRY_MS`; also when the watch starts, since a change may
 * have been missed before. A browser opens six connections to a node, and a watch takes one: use one for a page.
 */
export function useChanges(request: MessageInitShape<typeof WatchRequestSchema>): number {
  const [changes, setChanges] = useState(0);
  const url = useObservable(currentNode)?.url;
  useEffect(() => {
    const controller = new AbortController();
    let timer: number | undefined;
    const changed = (): void => {
      timer ??= setTimeout(() => {
        timer = undefined;
        setChanges((count) => count + 1);
      }, RETRY_MS);
    };
    void (async () => {
      while (!controller.signal.aborted) {
        try {
          for await (const { told } of client(Watch).watch(request, { signal: controller.signal })) {
            if (told.case !== 'progress') changed();
          }
        } catch (thrown) {
          // A permanent error needs no notice here: the reads of the page get it too.
          if (!isTransient(ConnectError.from(thrown))) return;
        }
        await new Promise((resume) => setTimeout(resume, RETRY_MS));
      }
    })();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(request), url]);
  return changes;
}
