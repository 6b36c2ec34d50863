// What the engines of a mesh observe: who is present, and which links work. It comes from the watch of the graph.

import type { ConnectError } from '@connectrpc/connect';
import { useRef, useState } from 'preact/hooks';

import type { GraphChange, LinkReport, PresenceInfo } from '../../generated/meshstore/v1/presence_pb';
import type { WatchChange } from '../../generated/meshstore/v1/watch_pb';
import { useWatch } from '../../shell/read';
import type { Link, Node } from './network';

export interface Observed {
  /** By the id of the node. */
  presences: Map<string, PresenceInfo>;
  /** By the id of the node that reports, then by the name of its peer. */
  linkReports: Map<string, Map<string, LinkReport>>;
}

export interface Graph {
  /** `undefined` until the page has seen an engine: a mesh that does not use presence is not dead. */
  observed: Observed | undefined;
  /** Grows with the changes of the graph; 0 until its content has arrived. */
  version: number;
  /** Why the graph is no longer followed. */
  error: ConnectError | undefined;
}

/** `gone`: an end is not present. Only `up` carries paths. */
export type LinkState = 'up' | 'down' | 'unreported' | 'gone';

type Items = Map<string, GraphChange['item']>;

function applyChanges(items: Items, changes: WatchChange[]): void {
  for (const { change } of changes) {
    if (change.case !== 'graph') continue;
    const { key, item } = change.value;
    if (item.case) items.set(key, item);
    else items.delete(key);
  }
}

function observedIn(items: Items): Observed {
  const observed: Observed = { presences: new Map(), linkReports: new Map() };
  for (const item of items.values()) {
    if (item.case === 'presence') observed.presences.set(item.value.nodeId, item.value);
    if (item.case === 'links') {
      observed.linkReports.set(item.value.nodeId, new Map(item.value.links.map((report) => [report.peer, report])));
    }
  }
  return observed;
}

export function useGraph(meshId: string): Graph {
  const [graph, setGraph] = useState<Omit<Graph, 'error'>>({ observed: undefined, version: 0 });
  const items = useRef<Items>(new Map());
  // The parts of the content, or of one transaction, are held back until the last, so that the map always shows one revision.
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
        const observed = observedIn(items.current);
        setGraph((last) => ({
          observed: last.observed || observed.presences.size > 0 ? observed : undefined,
          version: last.version + 1,
        }));
      },
    },
  );
  return { ...graph, error };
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

/** By the rule of `Presence.Paths`: a link is up if an end reports it as up, and neither as down. */
export function linkStateOf({ source, target }: Link, observed: Observed | undefined): LinkState | undefined {
  if (!observed) return undefined;
  if (!observed.presences.has(source.id) || !observed.presences.has(target.id)) return 'gone';
  const reports = [reportOf(source, target, observed), reportOf(target, source, observed)];
  if (reports.some((report) => report?.up === false)) return 'down';
  return reports.some((report) => report?.up) ? 'up' : 'unreported';
}
