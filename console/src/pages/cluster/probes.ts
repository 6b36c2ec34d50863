// Health checks: the browser polls each node independently, so that a hung node does not delay the others.
//
// `/readyz` decides whether a node is up: it is cheap, and does not wait for storage. Metrics and status add the numbers.

import { useEffect } from 'preact/hooks';

import { Cluster, type StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { client } from '../../shell/api';
import { currentNode, fetchNode, hasAccess } from '../../shell/nodes';
import { Observable, useObservable } from '../../shell/observable';
import { histogramBetween, parse, type Histogram, type Metrics } from '../../shell/metrics';

/** A node that hangs counts as silent after at most `READINESS_INTERVAL_MS + SILENT_AFTER_MS`; a dead one at the next poll. */
const READINESS_INTERVAL_MS = 400;
const SILENT_AFTER_MS = 1_200;
const METRICS_INTERVAL_MS = 1_000;
/** Longer than `SILENT_AFTER_MS`, so that the response of a node that is only slow still arrives. */
const TIMEOUT_MS = 5_000;

/** The latest results for one node. Status and metrics are kept when it stops responding. */
export interface Probe {
  /** `undefined` until the first request has ended. */
  readiness?: 'ready' | 'unready' | 'silent';
  /** Why the node is not ready. */
  reason?: string;
  /** When the node last responded, in milliseconds since 1970. */
  lastSeenAtMs?: number;
  /** `undefined` also if the browser is not logged in at this node. */
  status?: StatusResponse;
  metrics?: Metrics;
  histograms?: { atMs: number; read: Histogram; write: Histogram };
}

/** The latest probe results, keyed by node id. */
export const probes = new Observable<ReadonlyMap<string, Probe>>(new Map());

/** Whether different nodes have responded at the only URL that the page may call, which is thus that of a load balancer. */
export const isBalanced = new Observable(false);

type UpdateProbe = (fields: Probe) => void;

/** Keeps `probes` up to date while the component is mounted. */
export function useProbes(): ReadonlyMap<string, Probe> {
  const node = useObservable(currentNode);
  // For the current node, use the URL in the address bar: it may be the only one that works, as with a tunnel.
  const urls = new Map(node?.consoles.map(({ nodeId, url }) => [nodeId, url]));
  if (node) urls.set(node.nodeId, node.url);
  const balancerUrl = useObservable(isBalanced) ? node?.url : undefined;
  if (balancerUrl) urls.clear();
  useEffect(() => {
    const controller = new AbortController();
    if (balancerUrl) {
      probes.value = new Map();
      void poll(() => readStatusOfAnyNode(balancerUrl, controller.signal), READINESS_INTERVAL_MS, controller.signal);
    }
    for (const [id, url] of urls) {
      const update: UpdateProbe = (fields) => {
        if (!controller.signal.aborted)
          probes.value = new Map(probes.value).set(id, { ...probes.value.get(id), ...fields });
      };
      const readStatus = async (): Promise<void> => {
        const status = await statusAt(url);
        if (status && urls.size === 1 && String(status.nodeId) !== id) isBalanced.value = true;
        else update({ status });
      };
      void poll(() => checkReadiness(url, update), READINESS_INTERVAL_MS, controller.signal);
      void poll(metricsReader(url, update), METRICS_INTERVAL_MS, controller.signal);
      void poll(readStatus, METRICS_INTERVAL_MS, controller.signal);
    }
    return () => controller.abort();
  }, [JSON.stringify([...urls]), balancerUrl]);
  useEffect(() => () => void (probes.value = new Map()), []);
  return useObservable(probes);
}

/** The status of the node at `url`; `undefined` if the browser is not logged in there. */
export async function statusAt(url: string, timeoutMs = TIMEOUT_MS): Promise<StatusResponse | undefined> {
  const node = currentNode.value?.url === url ? currentNode.value : await fetchNode(url, timeoutMs);
  if (!hasAccess(node)) return undefined;
  return client(Cluster, node).status({}, { timeoutMs });
}

/** Behind a load balancer only a status can be used: readiness and metrics do not say whose they are. */
async function readStatusOfAnyNode(url: string, signal: AbortSignal): Promise<void> {
  const status = await statusAt(url);
  if (status && !signal.aborted) probes.value = new Map(probes.value).set(String(status.nodeId), { status });
}

/** Runs `step` at a fixed rate, without drift, so that all nodes are polled together and their positions are comparable. */
async function poll(step: () => Promise<void>, everyMs: number, signal: AbortSignal): Promise<void> {
  const startMs = performance.now();
  while (!signal.aborted) {
    // Errors are ignored: only the readiness check marks a node as silent.
    await step().catch(() => undefined);
    await new Promise((resume) => setTimeout(resume, everyMs - ((performance.now() - startMs) % everyMs)));
  }
}

async function get(url: string): Promise<{ ok: boolean; text: string }> {
  const response = await fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) });
  return { ok: response.ok, text: await response.text() };
}

async function checkReadiness(url: string, update: UpdateProbe): Promise<void> {
  const silenceTimer = setTimeout(() => update({ readiness: 'silent' }), SILENT_AFTER_MS);
  try {
    const { ok, text } = await get(`${url}/readyz`);
    // The body has the form `STATE: REASON`.
    const reason = ok ? undefined : text.slice(text.indexOf(':') + 1).trim();
    update({ readiness: ok ? 'ready' : 'unready', reason, lastSeenAtMs: Date.now() });
  } catch {
    update({ readiness: 'silent' });
  }
  clearTimeout(silenceTimer);
}

function metricsReader(url: string, update: UpdateProbe): () => Promise<void> {
  let last: { metrics: Metrics; atMs: number } | undefined;
  return async () => {
    const { ok, text } = await get(`${url}/metrics`);
    if (!ok) return;
    const before = last;
    const metrics = parse(text);
    const atMs = performance.now();
    last = { metrics, atMs };
    const [read, write] = (['read', 'write'] as const).map((access) => {
      return before && histogramBetween(before.metrics, metrics, (atMs - before.atMs) / 1_000, access);
    });
    update({ metrics, histograms: read && write && { atMs, read, write } });
  };
}
