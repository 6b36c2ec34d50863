// Calls the supervisor of `meshstore dev`. The page calls it directly, so that it can also heal a cluster whose nodes are all down.

import { useEffect, useState } from 'preact/hooks';

const POLL_INTERVAL_MS = 500;

export interface DevNode {
  id: number;
  state: 'leader' | 'follower' | 'not ready' | 'paused' | 'down';
  faults: string[];
}

export interface DevStatus {
  chaos_seed: number | null;
  nodes: DevNode[];
  timeline: { at_ms: number; what: string }[];
}

/** As in `src/dev/request.rs`. */
export type Request = string | object;

export interface Supervisor {
  status: DevStatus | undefined;
  /** Why the status is out of date, or else why the last request failed. */
  error: string | undefined;
  send: (request: Request) => void;
}

async function ask(url: string, key: string, request: Request): Promise<DevStatus> {
  const response = await fetch(url, { method: 'POST', body: JSON.stringify({ key, request }) }).catch(() => {
    throw new Error('meshstore dev does not respond. It may have been stopped.');
  });
  const body = (await response.json()) as { status: DevStatus; message?: string };
  if (!response.ok) throw new Error(body.message);
  return body.status;
}

export function useSupervisor(url: string, key: string): Supervisor {
  const [status, setStatus] = useState<DevStatus>();
  const [pollError, setPollError] = useState<string>();
  const [refusal, setRefusal] = useState<string>();
  useEffect(() => {
    let isMounted = true;
    const poll = async (): Promise<void> => {
      if (!isMounted) return;
      try {
        setStatus(await ask(url, key, 'status'));
        setPollError(undefined);
      } catch (error) {
        setPollError((error as Error).message);
      }
      setTimeout(poll, POLL_INTERVAL_MS);
    };
    void poll();
    return () => (isMounted = false);
  }, [url, key]);
  const send = (request: Request): void => {
    setRefusal(undefined);
    ask(url, key, request).then(setStatus, (error: Error) => setRefusal(error.message));
  };
  return { status, error: pollError ?? refusal, send };
}
