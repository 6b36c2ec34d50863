// The view model of the Mesh page: all that map, timeline, panel and tables show, derived from the URL and the store's data.

import type { ConnectError } from '@connectrpc/connect';
import { useMemo } from 'preact/hooks';

import {
  Topology,
  type AppliedInfo,
  type RegionInfo,
  type ShowAppliedResponse,
} from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import { hrefWithQuery } from '../../shell/route';
import { addressesOf, type MeshHealth } from './health';
import { pendingStepsOf, regionsEverOf, restrictToMesh, stateAt, stepsOf, type State, type Step } from './history';
import { differencesOf, networkOf, type Difference, type Link, type Network, type Node } from './network';
import { useGraph, type Live } from './presence';
import {
  fetchEntriesOnPath,
  loadsOf,
  tracerIn,
  useRoutingTable,
  type Loads,
  type Path,
  type RoutingTable,
} from './routing';
import { useShortestPath, type ShortestPath } from './shortest';

/** The mesh at the revision that the URL names, and its differences from the revision that it is compared with. */
interface Snapshot {
  /** The changes of this mesh. */
  steps: Step[];
  /** The past change that is shown; `undefined`: the mesh is shown as it is now. */
  step: Step | undefined;
  /** Whether the differences are between `step` and now, rather than those that `step` made. */
  comparesWithNow: boolean;
  /** The change of this mesh that awaits confirmation. Its differences are shown unless `step` is set. */
  pendingStep: Step | undefined;
  now: State;
  network: Network;
}

/** What the user has selected on the map or in a table. */
export interface MapSelection {
  node?: Node;
  link?: Link;
  region?: RegionInfo;
  shortest?: ShortestPath;
  /** A path of the routing table. */
  path?: Path & { destination: string; json: string | undefined };
}

export interface Scene extends Snapshot, Live {
  meshId: string;
  /** The addresses of the current nodes, keyed by node name. */
  addresses: Map<string, string>;
  routingTable: Read<RoutingTable>;
  /** Keyed by destination. */
  paths: Map<string, Path>;
  /** Empty while a past revision is shown, since the routing table has no history. */
  loads: Loads;
  applied: Read<ShowAppliedResponse>;
  /** Keyed by node id. Empty while a past revision is shown. */
  reports: Map<string, AppliedReport>;
  /**
   * Whether the graph or the health is still loading. Until then, dead nodes would be drawn in their configured state.
   */
  isLoading: boolean;
  graphError: ConnectError | undefined;
  selection: MapSelection;
}

/** The revision that a node has reported as applied. `silent`: it has never reported. */
export interface AppliedReport extends Pick<AppliedInfo, 'revision' | 'reportedAtMs' | 'failure'> {
  syncState: 'current' | 'behind' | 'silent';
}

/** The query parameters that name the selection. */
export const SELECTION_PARAMETERS = ['node', 'route', 'region', 'path', 'from', 'to', 'by'] as const;

/** The `href` that selects one thing. Without an argument it clears the selection. */
export function selectionHref(target: Partial<Record<(typeof SELECTION_PARAMETERS)[number], string>> = {}): string {
  return hrefWithQuery({ ...Object.fromEntries(SELECTION_PARAMETERS.map((name) => [name, undefined])), ...target });
}

/** The `href` of the mesh after `step`, or of the current mesh if it is omitted. */
export function revisionHref(step?: Step): string {
  const noSelection = { node: undefined, route: undefined, region: undefined };
  return hrefWithQuery(step ? { ...noSelection, at: String(step.revision) } : { at: undefined, against: undefined });
}

/** The past revision that the URL names. */
export function revisionIn(query: URLSearchParams): bigint | undefined {
  const text = query.get('at') ?? '';
  return /^\d+$/.test(text) ? BigInt(text) : undefined;
}

function snapshotOf(
  history: Step[],
  meshId: string,
  atRevision: bigint | undefined,
  comparesWithNow: boolean,
): Snapshot {
  const steps = stepsOf(history, meshId);
  const step =
    atRevision === undefined ? undefined : (steps.findLast(({ revision }) => revision <= atRevision) ?? steps[0]);
  const pendingStep = pendingStepsOf(history).findLast((pending) => steps.includes(pending));
  const meshAt = (revision?: bigint): State => restrictToMesh(stateAt(history, revision), meshId);
  const now = meshAt();
  const snapshot = { steps, step, pendingStep, now, comparesWithNow: comparesWithNow && step !== undefined };
  const change = step ?? pendingStep;
  if (!change) return { ...snapshot, network: networkOf(now, now, []) };
  const shown = step ? meshAt(step.revision) : now;
  // A region outlives the nodes in it, so both sides of a comparison have the same regions in view.
  const regions = regionsEverOf(steps, meshId);
  const comparedAt = (revision?: bigint): State => restrictToMesh(stateAt(history, revision), meshId, regions);
  const between = (from?: bigint, to?: bigint): Difference[] => differencesOf(comparedAt(from), comparedAt(to));
  if (snapshot.comparesWithNow) return { ...snapshot, network: networkOf(shown, now, between(step?.revision)) };
  const before = change.revision - 1n;
  return { ...snapshot, network: networkOf(shown, meshAt(before), between(before, step?.revision)) };
}

function reportsOf(applied: ShowAppliedResponse | undefined): Map<string, AppliedReport> {
  const reports = new Map<string, AppliedReport>();
  for (const { nodeId, revision, reportedAtMs, failure } of applied?.nodes ?? []) {
    const syncState = revision >= (applied?.revision ?? 0n) ? 'current' : reportedAtMs > 0n ? 'behind' : 'silent';
    reports.set(nodeId, { revision, reportedAtMs, failure, syncState });
  }
  return reports;
}

export function useScene(
  history: Step[],
  meshId: string,
  health: Read<MeshHealth | undefined>,
  query: URLSearchParams,
): Scene {
  const atRevision = revisionIn(query);
  const comparesWithNow = query.get('against') === 'now';
  const snapshot = useMemo(
    () => snapshotOf(history, meshId, atRevision, comparesWithNow),
    [history, meshId, atRevision, comparesWithNow],
  );
  const { network, step, now } = snapshot;
  const addresses = useMemo(() => addressesOf(health.value, now, history), [health.value, now]);
  const applied = useRead((call) => client(Topology).showApplied({ nodes: { meshId } }, call), [meshId], {
    everyMs: 2_000,
    reloadOn: history,
  });

  const routingTable = useRoutingTable();
  const trace = useMemo(() => tracerIn(network), [network]);
  const paths = useMemo(() => {
    const entries = routingTable.value?.entries ?? new Map<string, string>();
    return new Map([...entries.keys()].map((key) => [key, trace(entries, key)]));
  }, [trace, routingTable.value, step]);
  const loads = useMemo(() => loadsOf(step ? [] : paths.values()), [paths, step]);

  const destination = query.get('path') ?? '';
  // If the routing table was too large to be read whole, the entries of the selected path are fetched one by one.
  const needsPathLookup = destination !== '' && routingTable.value?.isComplete === false;
  const fetchPathEntries = async (call: { signal: AbortSignal }): Promise<Map<string, string> | undefined> =>
    needsPathLookup ? fetchEntriesOnPath(trace, destination, call) : undefined;
  const pathLookup = useRead(fetchPathEntries, [destination, needsPathLookup], { reloadOn: paths });
  const entries = needsPathLookup ? pathLookup.value : routingTable.value?.entries;

  const graph = useGraph(meshId, health.value);
  const from = query.get('from');
  const to = query.get('to');
  const pathQuery = from && to && !step ? { from, to, byLatency: query.get('by') === 'latency' } : undefined;
  const isLoading = !health.error && (!health.value || (graph.version === 0 && !graph.error));
  const shortest = useShortestPath(isLoading ? undefined : pathQuery, network, graph, addresses);

  const selection = useMemo((): MapSelection => {
    const node = network.nodes.find(({ name }) => name === query.get('node'));
    const link = network.links.find(({ id }) => id === query.get('route'));
    const region = network.regions.find(({ regionName }) => regionName === query.get('region'));
    if (node || link || region) return { node, link, region };
    if (!destination || !entries) return { shortest };
    return { path: { ...trace(entries, destination), destination, json: entries.get(destination) } };
  }, [trace, query, entries, shortest]);
  const reports = reportsOf(step ? undefined : applied.value);
  const observed = step ? undefined : graph.observed;
  return {
    ...snapshot,
    meshId,
    addresses,
    routingTable,
    paths,
    loads,
    applied,
    reports,
    observed,
    health: step ? undefined : health.value,
    isLoading,
    graphError: graph.error,
    selection,
  };
}
