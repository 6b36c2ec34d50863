// Hooks that keep what a component shows fresh: reads, and watches.

import { Code, ConnectError } from '@connectrpc/connect';
import { useEffect, useState } from 'preact/hooks';

import { client, isTransient } from './api';
import { serving } from './nodes';
import { useShared } from './shared';
import type { MessageInitShape } from '@bufbuild/protobuf';
import { Watch, type WatchRequestSchema } from '../generated/meshstore/v1/watch_pb';

const RETRY_MS = 500;

export interface Read<T> {
  /** The last answer to this question; `undefined` before the first. */
  value: T | undefined;
  error: ConnectError | undefined;
  /** Asks again, and keeps the value meanwhile. */
  reload: () => void;
}

export interface ReadOptions {
  /** Asks again so long after each answer. */
  everyMs?: number;
  /** Asks again when this changes, and keeps the value meanwhile. For the result of `useChanges`. */
  after?: unknown;
}

/** Reads again when `question` or the serving node changes, and after a transient error. */
export function useRead<T>(
  ask: (call: { signal: AbortSignal }) => Promise<T>,
  question: unknown[],
  { everyMs, after }: ReadOptions = {},
): Read<T> {
  const key = JSON.stringify(question, (_, part: unknown) => (typeof part === 'bigint' ? String(part) : part));
  const [answer, setAnswer] = useState<{ key: string; value?: T; error?: ConnectError }>();
  const [reloads, setReloads] = useState(0);
  const url = useShared(serving)?.url;
  useEffect(() => {
    const ended = new AbortController();
    let timer: number | undefined;
    let timeouts = 0;
    const read = async (): Promise<void> => {
      let pauseMs = everyMs;
      try {
        const value = await ask({ signal: ended.signal });
        if (!ended.signal.aborted) setAnswer({ key, value });
      } catch (thrown) {
        if (ended.signal.aborted) return;
        const error = ConnectError.from(thrown);
        const passes = isTransient(error);
        setAnswer((last) => ({ key, error, value: passes && last?.key === key ? last.value : undefined }));
        timeouts = error.code === Code.DeadlineExceeded ? timeouts + 1 : 0;
        // A query that is too slow would be too slow again.
        pauseMs = passes && timeouts < 2 ? RETRY_MS : undefined;
        if (passes) pauseMs ??= everyMs;
      }
      if (pauseMs !== undefined && !ended.signal.aborted) timer = setTimeout(read, pauseMs);
    };
    void read();
    return () => {
      ended.abort();
      clearTimeout(timer);
    };
  }, [key, url, reloads, everyMs, after]);
  const own = answer?.key === key ? answer : undefined;
  return { value: own?.value, error: own?.error, reload: () => setReloads((count) => count + 1) };
}

/**
 * A number that grows when the watch shows a change, at most once in `RETRY_MS`; also when the watch starts, since a change may
 * have been missed before. A browser opens six connections to a node, and a watch takes one: use one for a page.
 */
export function useChanges(request: MessageInitShape<typeof WatchRequestSchema>): number {
  const [changes, setChanges] = useState(0);
  const url = useShared(serving)?.url;
  useEffect(() => {
    const ended = new AbortController();
    let timer: number | undefined;
    const changed = (): void => {
      timer ??= setTimeout(() => {
        timer = undefined;
        setChanges((count) => count + 1);
      }, RETRY_MS);
    };
    void (async () => {
      while (!ended.signal.aborted) {
        try {
          for await (const { told } of client(Watch).watch(request, { signal: ended.signal })) {
            if (told.case !== 'progress') changed();
          }
        } catch (thrown) {
          // The reads of the page show a refusal.
          if (!isTransient(ConnectError.from(thrown))) return;
        }
        await new Promise((resume) => setTimeout(resume, RETRY_MS));
      }
    })();
    return () => {
      ended.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(request), url]);
  return changes;
}
