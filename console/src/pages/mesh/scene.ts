// Everything that the parts of the page show, from the address and from what the store answers.

import { useMemo } from 'preact/hooks';

import {
  Topology,
  type AppliedInfo,
  type RegionInfo,
  type ShowAppliedResponse,
} from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import { linkHere } from '../../shell/route';
import { partOf, stateAt, stepsOf, waitingIn, type State, type Step } from './history';
import { differencesOf, networkOf, type Link, type Network, type Node } from './network';
import { entriesOnWay, loadsOf, tracerIn, useRoutingTable, type Loads, type Path, type RoutingTable } from './routing';

interface Moment {
  /** The changes of this mesh. */
  steps: Step[];
  /** The change that the user has stepped back to; `undefined`: the mesh is shown as it is now. */
  step: Step | undefined;
  /** The differences are those from `step` to now, instead of those that `step` made. */
  isAgainstNow: boolean;
  /** The change of this mesh that waits to be confirmed. Its differences are shown unless the user has stepped back. */
  waiting: Step | undefined;
  now: State;
  network: Network;
}

export interface Chosen {
  node?: Node;
  link?: Link;
  region?: RegionInfo;
  path?: Path & { destination: string; json: string | undefined };
}

export interface Scene extends Moment {
  meshId: string;
  table: Read<RoutingTable>;
  /** By destination. */
  paths: Map<string, Path>;
  /** None in the past, since the routing table has no history. */
  loads: Loads;
  applied: Read<ShowAppliedResponse>;
  /** By the id of the node. None in the past. */
  reports: Map<string, Report>;
  chosen: Chosen;
}

export interface Report extends Pick<AppliedInfo, 'revision' | 'reportedAtMs'> {
  standing: 'current' | 'behind' | 'silent';
}

/** The `href` that chooses one thing, or nothing. */
export function choose(what: { node?: string; route?: string; region?: string; path?: string } = {}): string {
  return linkHere({ node: undefined, route: undefined, region: undefined, path: undefined, ...what });
}

/** The `href` of the mesh after a change; without one, of the mesh as it is now. */
export function travel(step?: Step): string {
  const nothing = { node: undefined, route: undefined, region: undefined };
  return linkHere(step ? { ...nothing, at: String(step.revision) } : { at: undefined, against: undefined });
}

function momentOf(history: Step[], meshId: string, at: string, isAgainstNow: boolean): Moment {
  const steps = stepsOf(history, meshId);
  const step = /^\d+$/.test(at) ? (steps.findLast(({ revision }) => revision <= BigInt(at)) ?? steps[0]) : undefined;
  const waiting = waitingIn(history) === steps.at(-1) ? steps.at(-1) : undefined;
  const meshAt = (revision?: bigint): State => partOf(stateAt(history, revision), meshId);
  const now = meshAt();
  const moment = { steps, step, waiting, now, isAgainstNow: isAgainstNow && step !== undefined };
  const change = step ?? waiting;
  if (!change) return { ...moment, network: networkOf(now, now, []) };
  const shown = meshAt(change.revision);
  if (moment.isAgainstNow) return { ...moment, network: networkOf(shown, now, differencesOf(shown, now)) };
  const before = meshAt(change.revision - 1n);
  return { ...moment, network: networkOf(shown, before, differencesOf(before, shown)) };
}

function reportsOf(applied: ShowAppliedResponse | undefined): Map<string, Report> {
  const reports = new Map<string, Report>();
  for (const { nodeId, revision, reportedAtMs } of applied?.nodes ?? []) {
    const standing = revision >= (applied?.revision ?? 0n) ? 'current' : reportedAtMs > 0n ? 'behind' : 'silent';
    reports.set(nodeId, { revision, reportedAtMs, standing });
  }
  return reports;
}

export function useScene(history: Step[], meshId: string, query: URLSearchParams): Scene {
  const [at, isAgainstNow] = [query.get('at') ?? '', query.get('against') === 'now'];
  const moment = useMemo(() => momentOf(history, meshId, at, isAgainstNow), [history, meshId, at, isAgainstNow]);
  const { network, step } = moment;
  const applied = useRead((call) => client(Topology).showApplied({ nodes: { meshId } }, call), [meshId], {
    everyMs: 2_000,
    after: history,
  });

  const table = useRoutingTable();
  const trace = useMemo(() => tracerIn(network), [network]);
  const [paths, loads] = useMemo(() => {
    const entries = table.value?.entries ?? new Map<string, string>();
    const all = new Map([...entries.keys()].map((key) => [key, trace(entries, key)]));
    return [all, loadsOf(step ? [] : all.values())] as const;
  }, [trace, table.value, step]);

  const destination = query.get('path') ?? '';
  const isBeyond = destination !== '' && table.value?.isComplete === false;
  const ask = async (call: { signal: AbortSignal }): Promise<Map<string, string> | undefined> =>
    isBeyond ? entriesOnWay(trace, destination, call) : undefined;
  const beyond = useRead(ask, [destination, isBeyond], { after: paths });
  const entries = isBeyond ? beyond.value : table.value?.entries;

  const chosen = useMemo((): Chosen => {
    const node = network.nodes.find(({ name }) => name === query.get('node'));
    const link = network.links.find(({ id }) => id === query.get('route'));
    const region = network.regions.find(({ regionName }) => regionName === query.get('region'));
    if (node || link || region || !destination || !entries) return { node, link, region };
    return { path: { ...trace(entries, destination), destination, json: entries.get(destination) } };
  }, [trace, query, entries]);
  const reports = reportsOf(step ? undefined : applied.value);
  return { ...moment, meshId, table, paths, loads, applied, reports, chosen };
}
