// Hooks that fetch data and keep it fresh: by polling, by retries, and by watches.

import { Code, ConnectError } from '@connectrpc/connect';
import { useEffect, useState } from 'preact/hooks';

import { client, isTransient } from './api';
import { currentNode } from './nodes';
import { Observable, useObservable } from './observable';
import type { MessageInitShape } from '@bufbuild/protobuf';
import { Watch, type WatchRequestSchema, type WatchResponse } from '../generated/meshstore/v1/watch_pb';

const RETRY_MS = 500;
/** A poll or a watch that is denied goes on at this interval, since the permission may be granted meanwhile. */
const DENIED_RETRY_MS = 3_000;
/** The errors that end a watch for good. After any other, such as a broken or lagging stream, it is restarted. */
const FINAL_WATCH_ERRORS = [Code.Unauthenticated, Code.NotFound, Code.InvalidArgument, Code.Unimplemented];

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
  const [result, setResult] = useState<{ key: string; value?: T; error?: ConnectError }>();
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
        if (!controller.signal.aborted) setResult({ key, value });
      } catch (thrown) {
        if (controller.signal.aborted) return;
        const error = ConnectError.from(thrown);
        const isRetryable = isTransient(error);
        setResult((last) => ({ key, error, value: isRetryable && last?.key === key ? last.value : undefined }));
        timeouts = error.code === Code.DeadlineExceeded ? timeouts + 1 : 0;
        // A query that has timed out twice in a row is not retried: it would time out again.
        pauseMs = isRetryable && timeouts < 2 ? RETRY_MS : undefined;
        if (isRetryable) pauseMs ??= everyMs;
        if (error.code === Code.PermissionDenied && everyMs !== undefined) pauseMs = Math.max(everyMs, DENIED_RETRY_MS);
      }
      if (pauseMs !== undefined && !controller.signal.aborted) timer = setTimeout(read, pauseMs);
    };
    void read();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key, url, reloads, everyMs, reloadOn]);
  const current = result?.key === key ? result : undefined;
  return { value: current?.value, error: current?.error, reload: () => setReloads((count) => count + 1) };
}

const isTabVisible = new Observable(!document.hidden);
document.addEventListener('visibilitychange', () => (isTabVisible.value = !document.hidden));

export interface Watcher {
  /** Returns whether the message has changed anything. After an interruption the messages begin again with `started`. */
  onMessage: (message: WatchResponse) => boolean;
  /** Called after changes, at most once per `RETRY_MS`. */
  onChange: () => void;
}

/**
 * Runs a watch, and restarts it when it is interrupted. Returns the error that has ended it, or that denies it.
 *
 * A browser opens at most six connections to a node across all its tabs, and a watch occupies one. So a hidden tab
 * closes its watches, and a page should have no more than two.
 */
export function useWatch(
  request: MessageInitShape<typeof WatchRequestSchema>,
  watcher: Watcher,
): ConnectError | undefined {
  const [failure, setFailure] = useState<ConnectError>();
  const url = useObservable(currentNode)?.url;
  const isVisible = useObservable(isTabVisible);
  useEffect(() => {
    if (!isVisible) return undefined;
    const controller = new AbortController();
    let timer: number | undefined;
    let lastChangeMs = -Infinity;
    const changed = (): void => {
      const notify = (): void => {
        timer = undefined;
        lastChangeMs = performance.now();
        watcher.onChange();
      };
      timer ??= setTimeout(notify, Math.max(0, lastChangeMs + RETRY_MS - performance.now()));
    };
    setFailure(undefined);
    void (async () => {
      while (!controller.signal.aborted) {
        let pauseMs = RETRY_MS;
        try {
          for await (const message of client(Watch).watch(request, { signal: controller.signal })) {
            if (message.told.case === 'started') setFailure(undefined);
            if (watcher.onMessage(message)) changed();
          }
        } catch (thrown) {
          if (controller.signal.aborted) return;
          const error = ConnectError.from(thrown);
          if (FINAL_WATCH_ERRORS.includes(error.code)) return setFailure(error);
          if (error.code === Code.PermissionDenied) {
            setFailure(error);
            pauseMs = DENIED_RETRY_MS;
          }
        }
        await new Promise((resume) => setTimeout(resume, pauseMs));
      }
    })();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(request), url, isVisible]);
  return failure;
}

/**
 * A counter that increases when the watch reports a change, and when the watch starts, since a change may have been
 * missed before. A permanent error is not reported here, since the page's reads get it too.
 */
export function useChanges(request: MessageInitShape<typeof WatchRequestSchema>): number {
  const [changes, setChanges] = useState(0);
  useWatch(request, {
    onMessage: ({ told }) => told.case !== 'progress',
    onChange: () => setChanges((count) => count + 1),
  });
  return changes;
}
