// What the engines of a mesh observe: who is present, and which links work. It comes from the watch of the graph.

import type { ConnectError } from '@connectrpc/connect';
import { useMemo, useRef, useState } from 'preact/hooks';

import type { GraphChange, LinkReport, PresenceInfo } from '../../generated/meshstore/v1/presence_pb';
import type { WatchChange } from '../../generated/meshstore/v1/watch_pb';
import { useWatch } from '../../shell/read';
import { absenceOf, type Absence, type MeshHealth, type ServiceInstance } from './health';
import type { Link, Node } from './network';

interface Reports {
  /** Keyed by node id. */
  presences: Map<string, PresenceInfo>;
  /** Keyed by the id of the reporting node, then by the name of its peer. */
  linkReports: Map<string, Map<string, LinkReport>>;
}

export interface Observed extends Reports {
  /** The names of the peers whose links are damped, keyed by the id of the node that reports the links as up. */
  dampedPeers: Map<string, string[]>;
}

export interface Graph {
  /** `undefined` unless an engine is known to have joined: a mesh that does not use presence is not dead. */
  observed: Observed | undefined;
  /** Increases when the graph changes; 0 until its initial content has arrived. */
  version: number;
  /** The error that has ended or denies the watch of the graph. */
  error: ConnectError | undefined;
}

/** `damped`: held down because it flaps. `gone`: an end is not present. Only `up` carries paths. */
export type LinkState = 'up' | 'down' | 'damped' | 'unreported' | 'gone';

type Items = Map<string, GraphChange['item']>;

function applyChanges(items: Items, changes: WatchChange[]): void {
  for (const { change } of changes) {
    if (change.case !== 'graph') continue;
    const { key, item } = change.value;
    if (item.case) items.set(key, item);
    else items.delete(key);
  }
}

function reportsIn(items: Items): Reports {
  const reports: Reports = { presences: new Map(), linkReports: new Map() };
  for (const item of items.values()) {
    if (item.case === 'presence') reports.presences.set(item.value.nodeId, item.value);
    if (item.case === 'links') {
      reports.linkReports.set(item.value.nodeId, new Map(item.value.links.map((report) => [report.peer, report])));
    }
  }
  return reports;
}

export function useGraph(meshId: string, health: MeshHealth | undefined): Graph {
  const [{ reports, version }, setWatched] = useState<{ reports?: Reports; version: number }>({ version: 0 });
  const hasSeenEngine = useRef(false);
  const items = useRef<Items>(new Map());
  // Buffers the parts of the initial content, or of one transaction, until the last arrives, so that the map always
  // shows a single revision.
  const parts = useRef<WatchChange[][]>([]);
  const error = useWatch(
    { what: { case: 'graph', value: { meshId } }, start: { case: 'current', value: true } },
    {
      onMessage: ({ told }) => {
        if (told.case === 'started') parts.current = [];
        if (told.case === 'content') parts.current.push(told.value.records);
        if (told.case === 'changes') parts.current.push(told.value.changes);
        const isWhole = told.case === 'content' ? told.value.last : told.case === 'changes' && !told.value.more;
        if (!isWhole) return false;
        if (told.case === 'content') items.current.clear();
        applyChanges(items.current, parts.current.splice(0).flat());
        return true;
      },
      onChange: () => {
        const latest = reportsIn(items.current);
        hasSeenEngine.current ||= latest.presences.size > 0;
        setWatched((last) => ({ reports: latest, version: last.version + 1 }));
      },
    },
  );
  const hasEngines = hasSeenEngine.current || (health !== undefined && health.summary !== 'idle');
  const damping = [...(health?.nodes.values() ?? [])].filter(({ dampedPeers }) => dampedPeers.length > 0);
  const dampedPeers = new Map(damping.map((node) => [node.nodeId, node.dampedPeers]));
  // Memoised because routes are redrawn whenever this changes, which must not happen on every health poll.
  const observed = useMemo(
    () => (reports && hasEngines ? { ...reports, dampedPeers } : undefined),
    [reports, hasEngines, JSON.stringify([...dampedPeers])],
  );
  return { observed, version, error };
}

/** What is known about the engines of a mesh right now. */
export interface Live {
  /** `undefined` while a past revision is shown, and in a mesh that does not use presence. */
  observed: Observed | undefined;
  /** `undefined` while a past revision is shown, and if it cannot be read. */
  health: MeshHealth | undefined;
}

/** `undefined` unless the node is observed to be absent. */
export function observedAbsence(node: Node, { observed, health }: Live): Absence | undefined {
  return observed?.presences.has(node.id) === false ? absenceOf(node, health) : undefined;
}

export function hasFailed(node: Node, live: Live): boolean {
  return observedAbsence(node, live)?.reason === 'failed';
}

/**
 * The service instances on these nodes. Absent nodes are skipped: services end with the node's presence, which the
 * graph reports sooner than the health poll.
 */
export function instancesOn(nodes: Node[], { observed, health }: Live): ServiceInstance[] {
  return nodes
    .filter(({ id }) => observed?.presences.has(id))
    .flatMap((node) => health?.nodes.get(node.id)?.services.map((service) => ({ node, service })) ?? []);
}

export function isDrained({ info }: Node | Link): boolean {
  return info.status === 'STATUS_STOPPING';
}

export function countPresent(nodes: Node[], { presences }: Observed): number {
  return nodes.filter(({ id }) => presences.has(id)).length;
}

/** What `node` says about its link to `peer`. */
export function reportOf(node: Node, peer: Node, observed: Observed | undefined): LinkReport | undefined {
  return observed?.linkReports.get(node.id)?.get(peer.name);
}

/** Whether `node` reports its link to the peer with this name as up, but the store holds it down. */
export function isDamped(node: Node, peer: string, observed: Observed | undefined): boolean {
  const isDown = observed?.linkReports.get(node.id)?.get(peer)?.up === false;
  return isDown && observed.dampedPeers.get(node.id)?.includes(peer) === true;
}

/** By the rule of `Presence.Paths`: a link is up if an end reports it as up, and neither as down. */
export function linkStateOf({ source, target }: Link, observed: Observed | undefined): LinkState | undefined {
  if (!observed) return undefined;
  if (!observed.presences.has(source.id) || !observed.presences.has(target.id)) return 'gone';
  if (isDamped(source, target.name, observed) || isDamped(target, source.name, observed)) return 'damped';
  const reports = [reportOf(source, target, observed), reportOf(target, source, observed)];
  if (reports.some((report) => report?.up === false)) return 'down';
  return reports.some((report) => report?.up) ? 'up' : 'unreported';
}
