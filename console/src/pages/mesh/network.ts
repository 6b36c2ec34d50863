// What the map and the tables show: a mesh at one revision, with what differs from another.

import type { Tone } from '../../components/Notice';
import type { MeshInfo, NodeInfo, RegionInfo, RouteInfo } from '../../generated/meshstore/v1/topology_pb';
import type { State } from './history';

export type Mark = 'added' | 'removed' | 'changed';
export type Facts = Record<string, string>;

export const MARK_SIGNS: Record<Mark, string> = { added: '+', removed: '−', changed: '~' };

interface MapItem {
  id: string;
  name: string;
  mark: Mark | undefined;
  /** Whether the item exists only in the revision that is being compared against. */
  isAbsent: boolean;
}

export interface Node extends MapItem {
  info: NodeInfo;
  region: RegionInfo | undefined;
  links: Link[];
}

/** A route of the mesh. It is called `Link` to distinguish it from routing table entries and the router's `Route`. */
export interface Link extends MapItem {
  info: RouteInfo;
  source: Node;
  target: Node;
}

export interface Difference {
  id: string;
  kind: 'mesh' | 'node' | 'route' | 'region';
  name: string;
  mark: Mark;
  fields: { name: string; before: string; after: string }[];
  isJoinKeyChanged?: boolean;
}

export interface Network {
  /** Sorted by name, including absent nodes. */
  nodes: Node[];
  links: Link[];
  regions: RegionInfo[];
  differences: Difference[];
}

const GOOD = /^(healthy|active|connected|started|success|clean|done)$/;
const WARNING = /^(degraded|warning|reconnecting|disconnecting|stopping|leaving|orphaned|inconsistent)$/;
const BAD = /^(unhealthy|failure|error|disconnected|stopped)$/;

export function statusWord(status: string): string {
  return status.replace(/^STATUS_/, '').toLowerCase();
}

export function toneOf(status: string): Tone {
  const word = statusWord(status);
  if (BAD.test(word)) return 'bad';
  if (WARNING.test(word)) return 'warning';
  return GOOD.test(word) ? 'good' : 'plain';
}

/** Created once: constructing a format is far slower than using it, and every route on the map needs it. */
const DECIMAL = new Intl.NumberFormat('en', { maximumFractionDigits: 6 });

export function decimal(number: number): string {
  return DECIMAL.format(number);
}

export function byName<T extends { name: string }>(one: T, other: T): number {
  return one.name < other.name ? -1 : Number(one.name > other.name);
}

export function withoutAbsent<T extends MapItem>(items: T[]): T[] {
  return items.filter(({ isAbsent }) => !isAbsent);
}

export function addressOf({ ipAddress, port }: NodeInfo): string {
  return `${ipAddress.includes(':') ? `[${ipAddress}]` : ipAddress}:${port}`;
}

export function coordinatesOf({ latitude, longitude }: RegionInfo): string {
  if (latitude === undefined || longitude === undefined) return '';
  const north = decimal(Math.abs(latitude));
  const east = decimal(Math.abs(longitude));
  return `${north}° ${latitude < 0 ? 'S' : 'N'}, ${east}° ${longitude < 0 ? 'W' : 'E'}`;
}

function meshFacts(mesh: MeshInfo): Facts {
  const joining = mesh.allowJoin.toLowerCase().replace('_', ' ');
  return { Name: mesh.meshName, Description: mesh.meshDescription, Joining: joining, Status: statusWord(mesh.status) };
}

export function nodeFacts(node: NodeInfo, region: RegionInfo | undefined): Facts {
  return {
    Name: node.nodeName,
    Status: statusWord(node.status),
    Description: node.nodeDescription,
    Address: addressOf(node),
    Region: region?.regionName ?? '',
    Platform: node.nodePlatform,
    Version: node.nodeVersion,
    'Public key': node.publicKey,
  };
}

export function routeFacts(route: RouteInfo): Facts {
  return {
    Status: statusWord(route.status),
    Direction: route.bidirectional ? 'both ways' : 'one way',
    Cost: decimal(route.cost),
    Latency: `${decimal(route.latency)} ms`,
    Bandwidth: `${decimal(route.bandwidth)} Mbit/s`,
  };
}

export function regionFacts(region: RegionInfo): Facts {
  return {
    Name: region.regionName,
    Status: statusWord(region.status),
    Description: region.regionDescription,
    Type: region.regionType,
    Location: region.regionLocation,
    Coordinates: coordinatesOf(region),
    Global: region.globalRegion ? 'yes' : '',
  };
}

function routeName(route: RouteInfo, nodes: State['nodes']): string {
  const [source, target] = [route.sourceNodeId, route.targetNodeId].map((id) => nodes.get(id)?.nodeName ?? id);
  return `${source} ${route.bidirectional ? '↔' : '→'} ${target}`;
}

interface Description {
  kind: Difference['kind'];
  name: string;
  facts: Facts;
}

/** Every item of a state, by its id. */
function describeItems({ meshes, nodes, routes, regions }: State): Map<string, Description> {
  const all = new Map<string, Description>();
  for (const [id, mesh] of meshes) {
    all.set(id, { kind: 'mesh', name: mesh.meshName, facts: meshFacts(mesh) });
  }
  for (const [id, node] of nodes) {
    all.set(id, { kind: 'node', name: node.nodeName, facts: nodeFacts(node, regions.get(node.regionId)) });
  }
  for (const [id, route] of routes) {
    all.set(id, { kind: 'route', name: routeName(route, nodes), facts: routeFacts(route) });
  }
  for (const [id, region] of regions) {
    all.set(id, { kind: 'region', name: region.regionName, facts: regionFacts(region) });
  }
  return all;
}

/** What happened between two states. */
export function differencesOf(earlier: State, later: State): Difference[] {
  const before = describeItems(earlier);
  const after = describeItems(later);
  const differences = [...new Map([...before, ...after])].flatMap(([id, { kind, name, facts }]): Difference[] => {
    const old = before.get(id)?.facts;
    if (!old || !after.has(id)) return [{ id, kind, name, mark: old ? 'removed' : 'added', fields: [] }];
    const fields = Object.entries(facts)
      .map(([field, value]) => ({ name: field, before: old[field] ?? '', after: value }))
      .filter((field) => field.before !== field.after);
    const isJoinKeyChanged = earlier.joinKeyRevisions.get(id) !== later.joinKeyRevisions.get(id);
    return fields.length > 0 || isJoinKeyChanged ? [{ id, kind, name, mark: 'changed', fields, isJoinKeyChanged }] : [];
  });
  const rank = ({ kind }: Difference): number => ['mesh', 'node', 'route', 'region'].indexOf(kind);
  return differences.toSorted((one, other) => rank(one) - rank(other) || byName(one, other));
}

/** Builds the network of `shown`, and adds the items that exist only in `other` as absent. */
export function networkOf(shown: State, other: State, differences: Difference[]): Network {
  // In a newly created mesh everything is new, so marks would convey nothing.
  const marks = new Map(other.meshes.size > 0 ? differences.map(({ id, mark }) => [id, mark]) : []);
  const infos = new Map([...other.nodes, ...shown.nodes]);
  const nodes = new Map<string, Node>();
  for (const [id, info] of infos) {
    const region = shown.regions.get(info.regionId) ?? other.regions.get(info.regionId);
    const mark = marks.get(id) ?? (marks.get(info.regionId) === 'changed' ? 'changed' : undefined);
    nodes.set(id, { id, name: info.nodeName, info, region, links: [], mark, isAbsent: !shown.nodes.has(id) });
  }
  const links: Link[] = [];
  for (const [id, info] of new Map([...other.routes, ...shown.routes])) {
    const source = nodes.get(info.sourceNodeId);
    const target = nodes.get(info.targetNodeId);
    if (!source || !target) continue;
    const name = routeName(info, infos);
    links.push({ id, name, info, source, target, mark: marks.get(id), isAbsent: !shown.routes.has(id) });
  }
  links.sort(byName);
  for (const link of withoutAbsent(links)) for (const end of new Set([link.source, link.target])) end.links.push(link);
  return { nodes: [...nodes.values()].toSorted(byName), links, regions: [...shown.regions.values()], differences };
}
