// Traces paths through the mesh by the routing table. Its entries are free JSON; two forms are understood:
//   FROM/TO  {"next_hop": NODE}       the path continues with the entry NODE/TO
//   anything {"path": [NODE, …]}      the whole path
// The load of a route of the mesh is the number of these paths that use it.

import { Code, ConnectError } from '@connectrpc/connect';

import { Mesh } from '../../generated/meshstore/v1/mesh_pb';
import { client } from '../../shell/api';
import { useChanges, useRead, type Read } from '../../shell/read';
import { withoutAbsent, type Link, type Network, type Node } from './network';

const MAX_PAGES = 5;

export interface RoutingTable {
  /** The JSON of each entry, keyed by destination. */
  entries: Map<string, string>;
  /** False: the store has more entries than were read. */
  isComplete: boolean;
}

export interface Path {
  nodes: Node[];
  /** `links[i]` leads from `nodes[i]` to the next. */
  links: Link[];
  /** Why the path does not reach its end. */
  problem?: string;
  /** The key of the missing routing table entry at which the path ends. */
  missing?: string;
}

export interface Loads {
  byLink: Map<string, number>;
  /** The highest load; 0: no path leads through this mesh. */
  max: number;
  paths: number;
}

export type Tracer = (entries: Map<string, string>, destination: string) => Path;

export function useRoutingTable(): Read<RoutingTable> {
  const reloadOn = useChanges({ what: { case: 'routes', value: {} }, omitPrevious: true });
  const fetcher = async (call: { signal: AbortSignal }): Promise<RoutingTable> => {
    const entries = new Map<string, string>();
    let cursor = '';
    let pages = 0;
    do {
      pages += 1;
      const page = await client(Mesh).listRoutes({ page: { limit: 1_000, cursor } }, call);
      for (const { destination, routeJson } of page.routes) entries.set(destination, routeJson);
      cursor = page.nextCursor;
    } while (cursor && pages < MAX_PAGES);
    return { entries, isComplete: !cursor };
  };
  return useRead(fetcher, [], { reloadOn });
}

/** The fields of stored JSON. Only for names and coordinates: large numbers lose digits here. */
export function fieldsOf(json: string): Record<string, unknown> {
  try {
    return Object(JSON.parse(json)) as Record<string, unknown>;
  } catch {
    return {};
  }
}

/** The two nodes of `FROM/TO`. A name may have slashes of its own. */
function endsOf(
  destination: string,
  nodesByName: Map<unknown, Node>,
): { from: Node; to: Node; toName: string } | undefined {
  for (const { index } of destination.matchAll(/\//g)) {
    const toName = destination.slice(index + 1);
    const from = nodesByName.get(destination.slice(0, index));
    const to = nodesByName.get(toName);
    if (from && to) return { from, to, toName };
  }
  return undefined;
}

/** Follows entries through this network. Nodes are known by name or by id. */
export function tracerIn(network: Network): Tracer {
  const nodesByName = new Map<unknown, Node>();
  for (const node of withoutAbsent(network.nodes)) nodesByName.set(node.name, node).set(node.id, node);
  const linksByEnds = new Map<string, Link>();
  for (const link of withoutAbsent(network.links)) {
    const back = link.target.id + link.source.id;
    linksByEnds.set(link.source.id + link.target.id, link);
    if (link.info.bidirectional && !linksByEnds.has(back)) linksByEnds.set(back, link);
  }
  /** Adds a hop, or returns the reason why it cannot be added. */
  const addHop = ({ nodes, links }: Path, name: unknown): string | undefined => {
    const last = nodes.at(-1);
    const next = nodesByName.get(name);
    if (!next) return `${JSON.stringify(name)} is not a node of this mesh.`;
    if (nodes.includes(next)) return `It runs in a circle, back to ${next.name}.`;
    const link = last && linksByEnds.get(last.id + next.id);
    if (last && !link) return `The mesh has no route from ${last.name} to ${next.name}.`;
    if (link) links.push(link);
    nodes.push(next);
    return undefined;
  };
  return (entries, destination) => {
    const path: Path = { nodes: [], links: [] };
    const ends = endsOf(destination, nodesByName);
    if (ends) path.nodes.push(ends.from);
    for (let key = destination; !path.problem;) {
      const json = entries.get(key);
      if (json === undefined) return { ...path, missing: key, problem: `The routing table has no entry ${key}.` };
      const { path: listed, next_hop: next } = fieldsOf(json);
      if (Array.isArray(listed) && listed.length > 0) {
        const rest =
          path.nodes.length > 0 && nodesByName.get(listed[0]) === path.nodes.at(-1) ? listed.slice(1) : listed;
        for (const name of rest) path.problem ??= addHop(path, name);
        break;
      }
      if (!ends)
        return { ...path, problem: 'It has no "path", and is not named FROM/TO after two nodes of this mesh.' };
      if (typeof next !== 'string') return { ...path, problem: `The entry ${key} has no "next_hop" and no "path".` };
      path.problem = addHop(path, next);
      if (path.nodes.at(-1) === ends.to) break;
      key = `${next}/${ends.toName}`;
    }
    return path;
  };
}

export function loadsOf(paths: Iterable<Path>): Loads {
  const loads: Loads = { byLink: new Map(), max: 0, paths: 0 };
  for (const { links, problem } of paths) {
    if (problem) continue;
    loads.paths += 1;
    for (const { id } of links) {
      const load = (loads.byLink.get(id) ?? 0) + 1;
      loads.byLink.set(id, load);
      loads.max = Math.max(loads.max, load);
    }
  }
  return loads;
}

/** The entries that the path to a destination needs, read one by one. For a table that is too large to be read whole. */
export async function fetchEntriesOnPath(
  trace: Tracer,
  destination: string,
  call: { signal: AbortSignal },
): Promise<Map<string, string>> {
  const entries = new Map<string, string>();
  for (let key: string | undefined = destination; key; key = trace(entries, destination).missing) {
    try {
      entries.set(key, (await client(Mesh).getRoute({ destination: key }, call)).routeJson);
    } catch (thrown) {
      if (ConnectError.from(thrown).code === Code.NotFound) break;
      throw thrown;
    }
  }
  return entries;
}
