// Asks every node, from the browser, how it is. Each node is asked on its own, so that one that hangs delays no other.
//
// `/readyz` is the pulse: it is cheap, and does not wait for the node's storage. Metrics and status give the figures.

import { useEffect } from 'preact/hooks';

import { Cluster, type StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { client } from '../../shell/api';
import { isOpen, knock, serving } from '../../shell/nodes';
import { Shared, useShared } from '../../shell/shared';
import { flowBetween, parse, type Flow, type Metrics } from './metrics';

/** A node that freezes is silent at most `PULSE_MS + SILENT_MS` later. One that dies refuses the next request at once. */
const PULSE_MS = 400;
const SILENT_MS = 1_200;
const FIGURES_MS = 1_000;
/** A request goes on for so long, so that a node that is only slow is heard again. */
const GIVE_UP_MS = 5_000;

/** What the browser has heard of one node. Figures stay when the node falls silent. */
export interface Probe {
  /** `undefined` until the first request has ended. */
  pulse?: 'ready' | 'unready' | 'silent';
  /** Why the node is not ready. */
  reason?: string;
  /** When the node last answered, in milliseconds since 1970. */
  heardAtMs?: number;
  /** `undefined` also if the browser is not logged in at this node. */
  status?: StatusResponse;
  metrics?: Metrics;
  flows?: { atMs: number; read: Flow; write: Flow };
}

/** By the ids of the nodes. */
export const probes = new Shared<ReadonlyMap<string, Probe>>(new Map());

type Note = (news: Probe) => void;

/** Keeps `probes` fresh as long as the component is shown. */
export function useProbes(): ReadonlyMap<string, Probe> {
  const node = useShared(serving);
  // The address in the browser's bar may be the only one that works, as through a tunnel.
  const urls = new Map(node?.consoles.map(({ nodeId, url }) => [nodeId, url]));
  if (node) urls.set(node.nodeId, node.url);
  useEffect(() => {
    const ended = new AbortController();
    for (const [id, url] of urls) {
      const note: Note = (news) => {
        if (!ended.signal.aborted) probes.value = new Map(probes.value).set(id, { ...probes.value.get(id), ...news });
      };
      void repeat(() => feelPulse(url, note), PULSE_MS, ended.signal);
      void repeat(metricsReader(url, note), FIGURES_MS, ended.signal);
      void repeat(() => statusAt(url).then((status) => note({ status })), FIGURES_MS, ended.signal);
    }
    return () => ended.abort();
  }, [JSON.stringify([...urls])]);
  useEffect(() => () => void (probes.value = new Map()), []);
  return useShared(probes);
}

/** The status of the node at `url`; `undefined` if the browser is not logged in there. */
export async function statusAt(url: string, timeoutMs = GIVE_UP_MS): Promise<StatusResponse | undefined> {
  const node = serving.value?.url === url ? serving.value : await knock(url, timeoutMs);
  if (!isOpen(node)) return undefined;
  return client(Cluster, node).status({}, { timeoutMs });
}

/** Keeps to its beat after a slow step, so that all nodes are asked at the same moment, and their positions can be compared. */
async function repeat(step: () => Promise<void>, everyMs: number, ended: AbortSignal): Promise<void> {
  const begunMs = performance.now();
  while (!ended.aborted) {
    // Only the pulse says that a node does not answer.
    await step().catch(() => undefined);
    await new Promise((resume) => setTimeout(resume, everyMs - ((performance.now() - begunMs) % everyMs)));
  }
}

async function get(url: string): Promise<{ ok: boolean; text: string }> {
  const answer = await fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(GIVE_UP_MS) });
  return { ok: answer.ok, text: await answer.text() };
}

async function feelPulse(url: string, note: Note): Promise<void> {
  const late = setTimeout(() => note({ pulse: 'silent' }), SILENT_MS);
  try {
    const { ok, text } = await get(`${url}/readyz`);
    const reason = ok ? undefined : text.replace(/^not ready: /, '').trim();
    note({ pulse: ok ? 'ready' : 'unready', reason, heardAtMs: Date.now() });
  } catch {
    note({ pulse: 'silent' });
  }
  clearTimeout(late);
}

function metricsReader(url: string, note: Note): () => Promise<void> {
  let last: { metrics: Metrics; atMs: number } | undefined;
  return async () => {
    const { ok, text } = await get(`${url}/metrics`);
    if (!ok) return;
    const [before, metrics, atMs] = [last, parse(text), performance.now()];
    last = { metrics, atMs };
    const [read, write] = (['read', 'write'] as const).map((access) => {
      return before && flowBetween(before.metrics, metrics, (atMs - before.atMs) / 1_000, access);
    });
    note({ metrics, flows: read && write && { atMs, read, write } });
  };
}
