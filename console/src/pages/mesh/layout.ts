// Where the nodes are on the plane of the map. A node with coordinates is projected. Any other gets its place from the change that
// created it, with all older nodes held still: so it is the same in every browser, and no later change moves it.

import { forceLink, forceManyBody, forceSimulation, forceX, forceY, type SimulationNodeDatum } from 'd3-force';
import { geoAzimuthalEqualArea, geoCentroid, geoDistance, geoEqualEarth, type GeoProjection } from 'd3-geo';

import type { NodeInfo } from '../../generated/meshstore/v1/topology_pb';
import type { Step } from './history';
import { byName } from './network';

/** `[x, y]`, or `[longitude, latitude]`. */
export type Point = [number, number];
/** By the id of the node. */
export type Places = Map<string, Point>;

/** On the plane, the main part of a mesh with coordinates has this radius. */
const RADIUS = 400;
/** The side of the squares of which each holds at most one node without coordinates. */
const CELL = 36;
const GOLDEN_ANGLE = Math.PI * (3 - Math.sqrt(5));

/** The points without the few that are far from all others, such as New York in a European network. */
export function mainPart(points: Point[], distance: (one: Point, other: Point) => number): Point[] {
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
  const main = mainPart(coordinates, geoDistance);
  const centre = geoCentroid({ type: 'MultiPoint', coordinates: main });
  const radians = main.reduce((most, point) => Math.max(most, geoDistance(point, centre)), 0.2);
  const projection =
    radians < 0.9
      ? geoAzimuthalEqualArea().rotate([-centre[0], -centre[1]]).clipAngle(150)
      : geoEqualEarth().rotate([-10, 0]);
  return projection.scale(RADIUS / Math.min(radians, 1.8)).translate([0, 0]);
}

/** The seed of a sunflower with this number. */
function seed([x, y]: Point, number: number, gap: number): Point {
  const [radius, angle] = [gap * Math.sqrt(number), number * GOLDEN_ANGLE];
  return [x + radius * Math.cos(angle), y + radius * Math.sin(angle)];
}

/** Projects nodes. Those with the same coordinates gather around the oldest of them. */
export function projected(coordinates: Places, projection: GeoProjection): Places {
  const [places, crowds]: [Places, Map<string, number>] = [new Map(), new Map()];
  for (const [id, point] of [...coordinates].toSorted(([one], [other]) => (one < other ? -1 : 1))) {
    const before = crowds.get(String(point)) ?? 0;
    crowds.set(String(point), before + 1);
    places.set(id, seed(projection(point) ?? [0, 0], before, 20));
  }
  return places;
}

interface Body extends SimulationNodeDatum {
  id: string;
}

/**
 * A large network has too few ticks to untangle itself. So each node starts where its hops from four nodes that are far from each
 * other put it: two of them span the width, and two the height.
 */
function unfold(bodies: Body[], links: { source: Body; target: Body }[]): void {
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

/** Lets new nodes find their places: routes and common regions pull, nodes push. d3-force uses no real randomness. */
function settled(born: NodeInfo[], ties: [string, string][], places: Places): Body[] {
  const bodies = new Map(born.map(({ nodeId: id }): [string, Body] => [id, { id }]));
  const free = [...bodies.values()];
  const near = ties.filter((ends) => ends.some((id) => bodies.has(id)));
  for (const id of near.flat()) {
    const place = places.get(id);
    if (place) bodies.set(id, { id, fx: place[0], fy: place[1] });
  }
  const links = near.flatMap(([from, to]) => {
    const [source, target] = [bodies.get(from), bodies.get(to)];
    return source && target ? [{ source, target }] : [];
  });
  if (bodies.size === 1) return free;
  const ticks = Math.round(Math.max(30, Math.min(300, 40_000 / bodies.size)));
  if (ticks < 300 && bodies.size === free.length) unfold(free, links);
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

/** The places of all nodes that the mesh has ever had. `fixed` has those with coordinates. */
export function laidOut(steps: Step[], meshId: string, fixed: Places): Places {
  const places = new Map(fixed);
  const cellOf = ([x, y]: Point): Point => [Math.round(x / CELL), Math.round(y / CELL)];
  const taken = new Set<string>();
  const take = (place: Point): void => {
    const [column, row] = cellOf(place);
    for (const right of [-1, 0, 1]) for (const down of [-1, 0, 1]) taken.add(String([column + right, row + down]));
  };
  for (const place of fixed.values()) take(place);
  const firstInRegion = new Map<string, string>();
  for (const { edits } of steps) {
    const items = edits.map(({ after }) => after?.item);
    const born = items
      .flatMap((item) => (item?.case === 'node' ? [{ ...item.value, name: item.value.nodeName }] : []))
      .filter((node) => node.meshId === meshId && !places.has(node.nodeId))
      .toSorted(byName);
    if (born.length === 0) continue;
    const ties = items.flatMap((item): [string, string][] =>
      item?.case === 'route' ? [[item.value.sourceNodeId, item.value.targetNodeId]] : [],
    );
    for (const { nodeId, regionId } of born) {
      const first = firstInRegion.get(regionId);
      if (first) ties.push([first, nodeId]);
      else if (regionId) firstInRegion.set(regionId, nodeId);
    }
    for (const { id, x = 0, y = 0 } of settled(born, ties, places)) {
      let place: Point = [x, y];
      for (let tries = 1; taken.has(String(cellOf(place))); tries += 1) place = seed([x, y], tries, CELL);
      places.set(id, place);
      take(place);
    }
  }
  return places;
}

/** The corners of the smallest convex shape around the points (Andrew's monotone chain). */
export function hull(points: Point[]): Point[] {
  const half = (sorted: Point[]): Point[] => {
    const chain: Point[] = [];
    for (const [x, y] of sorted) {
      for (;;) {
        const [a, b] = [chain.at(-2), chain.at(-1)];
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
