// Graph layout. A node with coordinates is projected. Any other is placed by a force simulation of the change that created it,
// with all older nodes pinned: so its position is the same in every browser, and no later change moves it.

import { forceLink, forceManyBody, forceSimulation, forceX, forceY, type SimulationNodeDatum } from 'd3-force';
import { geoAzimuthalEqualArea, geoCentroid, geoDistance, geoEqualEarth, type GeoProjection } from 'd3-geo';

import type { NodeInfo } from '../../generated/meshstore/v1/topology_pb';
import type { Step } from './history';
import { byName } from './network';

/** `[x, y]`, or `[longitude, latitude]`. */
export type Point = [number, number];
/** Keyed by node id. */
export type Positions = Map<string, Point>;

/** A mesh with more nodes than this is drawn in groups. */
export const LARGE_MESH = 100;

/** The radius, in map units, to which the main part of a mesh with coordinates is scaled. */
const RADIUS = 400;
/** The side length of a grid cell. Each cell holds at most one node without coordinates. */
const CELL = 36;
const GOLDEN_ANGLE = Math.PI * (3 - Math.sqrt(5));

/** Drops the few points that are far from all others, such as New York in a European network. */
export function withoutOutliers(points: Point[], distance: (one: Point, other: Point) => number): Point[] {
  const quantile = (numbers: number[], share: number): number =>
    numbers.toSorted((one, other) => one - other)[Math.floor((numbers.length - 1) * share)] ?? 0;
  const middle = [0, 1].map((axis) =>
    quantile(
      points.map((point) => point[axis] ?? 0),
      0.5,
    ),
  ) as Point;
  const distances = points.map((point) => distance(point, middle));
  const limit = 2.2 * quantile(distances, 0.9);
  return points.length < 10 ? points : points.filter((point) => distance(point, middle) <= limit);
}

/** A view from straight above the mesh, or the whole world if the mesh spans much of it. */
export function projectionFor(coordinates: Point[]): GeoProjection {
  const main = withoutOutliers(coordinates, geoDistance);
  const centre = geoCentroid({ type: 'MultiPoint', coordinates: main });
  const radians = main.reduce((max, point) => Math.max(max, geoDistance(point, centre)), 0.2);
  const projection =
    radians < 0.9
      ? geoAzimuthalEqualArea().rotate([-centre[0], -centre[1]]).clipAngle(150)
      : geoEqualEarth().rotate([-10, 0]);
  return projection.scale(RADIUS / Math.min(radians, 1.8)).translate([0, 0]);
}

/** The point with this number on a sunflower (Vogel) spiral, which packs points evenly around a centre. */
function spiralPoint([x, y]: Point, number: number, gap: number): Point {
  const radius = gap * Math.sqrt(number);
  const angle = number * GOLDEN_ANGLE;
  return [x + radius * Math.cos(angle), y + radius * Math.sin(angle)];
}

/**
 * Projects nodes onto the map. Nodes with the same coordinates are arranged around the oldest of them, in a large mesh
 * so tightly that sites do not overlap.
 */
export function projectNodes(coordinates: Positions, projection: GeoProjection): Positions {
  const oldestFirst = [...coordinates].toSorted(([one], [other]) => (one < other ? -1 : 1));
  const sites = [...Map.groupBy(oldestFirst, ([, point]) => String(point)).values()].map((members) => ({
    ids: members.map(([id]) => id),
    centre: projection(members[0]?.[1] ?? [0, 0]) ?? ([0, 0] as Point),
  }));
  const centres = sites.map(({ centre }) => centre);
  const positions: Positions = new Map();
  for (const { ids, centre } of sites) {
    const isCrowded = coordinates.size > LARGE_MESH && ids.length > 1;
    const gap = isCrowded
      ? Math.max(0.2, Math.min((0.35 * clearanceOf(centre, centres)) / Math.sqrt(ids.length), 4))
      : 20;
    for (const [number, id] of ids.entries()) positions.set(id, spiralPoint(centre, number, gap));
  }
  return positions;
}

/** The distance from one of the points to the nearest other. */
function clearanceOf(point: Point, points: Point[]): number {
  const others = points.filter((other) => other !== point);
  return Math.min(...others.map(([x, y]) => Math.hypot(x - point[0], y - point[1])));
}

interface Body extends SimulationNodeDatum {
  id: string;
}

/**
 * A large network gets too few simulation ticks to untangle itself. So each node's initial position is derived from its
 * hop distances to four far-apart nodes: two define the x axis, and two the y axis.
 */
function setInitialPositions(bodies: Body[], links: { source: Body; target: Body }[]): void {
  const neighbours = new Map(bodies.map((body) => [body, [] as Body[]]));
  for (const { source, target } of links) {
    neighbours.get(source)?.push(target);
    neighbours.get(target)?.push(source);
  }
  const nearest = new Map(bodies.map((body) => [body, Infinity]));
  let start = bodies.find((body) => neighbours.get(body)?.length);
  const [, left, right, top, bottom] = Array.from({ length: 5 }, (_, round) => {
    const hops = new Map(start && [[start, 0]]);
    for (const [body, count] of hops) {
      for (const next of neighbours.get(body) ?? []) if (!hops.has(next)) hops.set(next, count + 1);
      nearest.set(body, round < 2 ? count : Math.min(nearest.get(body) ?? 0, count));
    }
    for (const body of hops.keys()) if ((nearest.get(body) ?? 0) > (nearest.get(start ?? body) ?? 0)) start = body;
    return hops;
  });
  for (const [body, hops] of left ?? []) {
    body.x = 50 * (hops - (right?.get(body) ?? 0));
    body.y = 50 * ((top?.get(body) ?? 0) - (bottom?.get(body) ?? 0));
  }
}

/** Places new nodes by a force simulation: routes and common regions attract, nodes repel. d3-force is deterministic. */
function simulate(newIds: string[], edges: [string, string][], positions: Positions): Body[] {
  const bodies = new Map(newIds.map((id): [string, Body] => [id, { id }]));
  const free = [...bodies.values()];
  const near = edges.filter((ends) => ends.some((id) => bodies.has(id)));
  for (const id of near.flat()) {
    const position = positions.get(id);
    if (position) bodies.set(id, { id, fx: position[0], fy: position[1] });
  }
  const links = near.flatMap(([from, to]) => {
    const source = bodies.get(from);
    const target = bodies.get(to);
    return source && target ? [{ source, target }] : [];
  });
  if (bodies.size === 1) return free;
  const ticks = Math.round(Math.max(30, Math.min(300, 40_000 / bodies.size)));
  if (ticks < 300 && bodies.size === free.length) setInitialPositions(free, links);
  const pull = ticks < 300 || bodies.size > free.length ? 0.005 : 0.04;
  forceSimulation([...bodies.values()])
    .stop()
    .alphaDecay(1 - 0.001 ** (1 / ticks))
    .force('routes', forceLink(links).distance(80))
    .force('apart', forceManyBody().strength(-450))
    .force('x', forceX().strength(pull))
    .force('y', forceY().strength(2 * pull))
    .tick(ticks);
  return free;
}

/** Places the regions of a large mesh by the routes between them, and their nodes around them, so that no two regions mix. */
function simulateRegions(newNodes: NodeInfo[], edges: [string, string][]): Body[] {
  const members = Map.groupBy(newNodes, ({ regionId }) => regionId);
  const regionIds = new Map(newNodes.map(({ nodeId, regionId }) => [nodeId, regionId]));
  const between = new Map<string, [string, string]>();
  for (const ends of edges) {
    const [from = '', to = ''] = ends.map((id) => regionIds.get(id)).toSorted();
    if (from !== to) between.set(`${from} ${to}`, [from, to]);
  }
  const regions = simulate([...members.keys()], [...between.values()], new Map());
  const centres = regions.map(({ x = 0, y = 0 }): Point => [x, y]);
  const gap = 2 * CELL;
  const radius = gap * Math.sqrt(Math.max(...[...members.values()].map(({ length }) => length)));
  const scale = (2.6 * radius) / Math.max(Math.min(...centres.map((centre) => clearanceOf(centre, centres))), CELL);
  return regions.flatMap(({ id, x = 0, y = 0 }) =>
    (members.get(id) ?? []).map(({ nodeId }, number) => {
      const position = spiralPoint([scale * x, scale * y], number, gap);
      return { id: nodeId, x: position[0], y: position[1] };
    }),
  );
}

/** The positions of all nodes that the mesh has ever had. `fixed` holds the positions of nodes with coordinates. */
export function layOut(steps: Step[], meshId: string, fixed: Positions): Positions {
  const positions = new Map(fixed);
  const cellOf = ([x, y]: Point): Point => [Math.round(x / CELL), Math.round(y / CELL)];
  const occupiedCells = new Set<string>();
  const occupy = (position: Point): void => {
    const [column, row] = cellOf(position);
    for (const right of [-1, 0, 1])
      for (const down of [-1, 0, 1]) occupiedCells.add(String([column + right, row + down]));
  };
  for (const position of fixed.values()) occupy(position);
  const firstInRegion = new Map<string, string>();
  for (const { edits } of steps) {
    const items = edits.map(({ after }) => after?.item);
    const newNodes = items
      .flatMap((item) => (item?.case === 'node' ? [{ ...item.value, name: item.value.nodeName }] : []))
      .filter((node) => node.meshId === meshId && !positions.has(node.nodeId))
      .toSorted(byName);
    if (newNodes.length === 0) continue;
    const edges = items.flatMap((item): [string, string][] =>
      item?.case === 'route' ? [[item.value.sourceNodeId, item.value.targetNodeId]] : [],
    );
    for (const { nodeId, regionId } of newNodes) {
      const first = firstInRegion.get(regionId);
      if (first) edges.push([first, nodeId]);
      else if (regionId) firstInRegion.set(regionId, nodeId);
    }
    const isByRegion = positions.size === 0 && newNodes.length > LARGE_MESH && firstInRegion.size > 1;
    const bodies = isByRegion
      ? simulateRegions(newNodes, edges)
      : simulate(
          newNodes.map(({ nodeId }) => nodeId),
          edges,
          positions,
        );
    for (const { id, x = 0, y = 0 } of bodies) {
      let position: Point = [x, y];
      for (let tries = 1; occupiedCells.has(String(cellOf(position))); tries += 1)
        position = spiralPoint([x, y], tries, CELL);
      positions.set(id, position);
      occupy(position);
    }
  }
  return positions;
}

/** The corners of the smallest convex shape around the points (Andrew's monotone chain). */
export function convexHull(points: Point[]): Point[] {
  const half = (sorted: Point[]): Point[] => {
    const chain: Point[] = [];
    for (const [x, y] of sorted) {
      for (;;) {
        const a = chain.at(-2);
        const b = chain.at(-1);
        if (!a || !b || (b[0] - a[0]) * (y - a[1]) > (b[1] - a[1]) * (x - a[0])) break;
        chain.pop();
      }
      chain.push([x, y]);
    }
    return chain;
  };
  const sorted = points.toSorted((one, other) => one[0] - other[0] || one[1] - other[1]);
  return [...half(sorted), ...half(sorted.toReversed())];
}
