// The parts of the map that lie on the plane and grow with the zoom: regions, routes, and the chosen path.

import type { JSX } from 'preact';

import { counted } from '../../parts/format';
import { go } from '../../shell/route';
import { hull, type Places, type Point } from './layout';
import { decimal, present, toneOf, type Link, type Node } from './network';
import { choose, type Scene } from './scene';

/** More routes than these make the map slow, and grey all over. */
export const MOST_LINES = 2_000;

/** Start, control point and end of a quadratic curve. */
export type Curve = [Point, Point, Point];

/** With more nodes than these a route cannot avoid them anyway. */
const MOST_AVOIDED = 80;
const CLEARANCE = 13;

const curves = new WeakMap<Places, WeakMap<Link, Curve>>();

export function curveOf(link: Link, places: Places): Curve {
  const known = curves.get(places) ?? new WeakMap<Link, Curve>();
  const curve = known.get(link) ?? bowed(link, places);
  curves.set(places, known.set(link, curve));
  return curve;
}

/**
 * A route for both ways bows upwards, unless it would then seem to stop at a node that it only passes. A route for one way bows
 * to its left, so that the way back is a line of its own.
 */
function bowed({ source, target, info }: Link, places: Places): Curve {
  const [from = [0, 0], to = [0, 0]] = [places.get(source.id), places.get(target.id)];
  const [right, down] = [to[0] - from[0], to[1] - from[1]];
  const upwards = [0.1, -0.1, 0.18, -0.18, 0.26, -0.26].map((bow) => (right < 0 ? -bow : bow));
  const others = places.size > MOST_AVOIDED ? [] : [...places.values()].filter((at) => at !== from && at !== to);
  const choices = (info.bidirectional ? upwards : [0.18]).map((bow) => {
    const curve: Curve = [from, [from[0] + right / 2 + down * bow, from[1] + down / 2 - right * bow], to];
    const points = others.length > 0 ? Array.from({ length: 80 }, (_, index) => along(curve, index / 80)) : [];
    const gaps = others.map(([x, y]) => Math.min(...points.map((at) => Math.hypot(at[0] - x, at[1] - y))));
    return { curve, flaw: gaps.reduce((sum, gap) => sum + Math.max(CLEARANCE - gap, 0), 20 * Math.abs(bow)) };
  });
  return choices.reduce((best, choice) => (choice.flaw < best.flaw ? choice : best)).curve;
}

/** The point of a curve at a share of its way, from 0 to 1. */
export function along([from, control, to]: Curve, share: number): Point {
  const at = (axis: 0 | 1): number =>
    (1 - share) ** 2 * from[axis] + 2 * share * (1 - share) * control[axis] + share ** 2 * to[axis];
  return [at(0), at(1)];
}

/** The ids of the nodes and routes that stand out; `undefined`: all do. */
export function litIn({ chosen: { node, link, region, path }, network }: Scene): Set<string> | undefined {
  const withEnds = (links: Link[]): (Link | Node)[] => links.flatMap((each) => [each, each.source, each.target]);
  let lit = [...network.nodes.filter(({ mark }) => mark), ...withEnds(network.links.filter(({ mark }) => mark))];
  if (node) lit = [node, ...withEnds(node.links)];
  if (link) lit = withEnds([link]);
  if (region) lit = network.nodes.filter(({ info }) => info.regionId === region.regionId);
  if (path) lit = [...path.nodes, ...path.links];
  return lit.length > 0 ? new Set(lit.map(({ id }) => id)) : undefined;
}

/** The routes that get a line, the most important first. Among equals the nodes take turns, so that none looks cut off. */
export function drawnLinks({ network, loads }: Scene, lit: Set<string> | undefined): Link[] {
  const weight = ({ id }: Link): number => (lit?.has(id) ? loads.most + 1 : 0) + (loads.byLink.get(id) ?? 0);
  const turns = new Map<Link, number>();
  for (const { links } of network.nodes) {
    for (const [turn, link] of links.entries()) turns.set(link, Math.min(turn, turns.get(link) ?? turn));
  }
  const turn = (link: Link): number => turns.get(link) ?? 0;
  return network.links
    .toSorted((one, other) => weight(other) - weight(one) || turn(one) - turn(other))
    .slice(0, MOST_LINES);
}

/** The nodes of each region, by its name. */
export function byRegion(nodes: Node[]): Map<string, Node[]> {
  const placed = present(nodes).filter(({ region }) => region);
  return Map.groupBy(placed, ({ region }) => region?.regionName ?? '');
}

interface LinesProps {
  scene: Scene;
  places: Places;
  links: Link[];
  lit: Set<string> | undefined;
}

export function Lines({ scene, places, links, lit }: LinesProps): JSX.Element {
  const { path, region } = scene.chosen;
  const way = path?.links.map((link, index) => {
    const [from, control, to] = curveOf(link, places);
    return link.source === path.nodes[index] ? `M${from}Q${control} ${to}` : `M${to}Q${control} ${from}`;
  });
  return (
    <>
      {[...byRegion(scene.network.nodes)].map(([name, nodes]) => (
        <path
          key={name}
          class={`mesh-region ${nodes.length > 1 ? '' : 'single'} ${name === region?.regionName ? 'chosen' : ''}`}
          d={`M${hull(nodes.map(({ id }) => places.get(id) ?? [0, 0])).join('L')}Z`}
          onClick={() => go(choose({ region: name }))}
        >
          <title>Region {name}</title>
        </path>
      ))}
      {links.toReversed().map((link) => (
        <Line key={link.id} link={link} scene={scene} places={places} isFaint={lit?.has(link.id) === false} />
      ))}
      {way && way.length > 0 && (
        <g class="mesh-way">
          <path class="glow" d={way.join('')} />
          <path class="core" d={way.join('')} />
          <path class="flow" d={way.join('')} />
        </g>
      )}
    </>
  );
}

function Line(props: { link: Link; scene: Scene; places: Places; isFaint: boolean }): JSX.Element {
  const { link, scene, places, isFaint } = props;
  const [from, control, to] = curveOf(link, places);
  const [shape, load] = [`M${from}Q${control} ${to}`, scene.loads.byLink.get(link.id) ?? 0];
  const classes = ['mesh-line', toneOf(link.info.status), link.mark, link.isAbsent && 'absent', isFaint && 'faint'];
  return (
    <g
      class={classes.filter(Boolean).join(' ')}
      style={{ '--load': scene.loads.most > 0 ? (load / scene.loads.most).toFixed(3) : '0.15' }}
      onClick={() => go(choose({ route: link.id }))}
    >
      <title>
        {link.name}: cost {decimal(link.info.cost)}
        {scene.loads.most > 0 && `, load ${counted(load, 'path')}`}
      </title>
      <path class="glow" d={shape} />
      <path class="core" d={shape} />
    </g>
  );
}
