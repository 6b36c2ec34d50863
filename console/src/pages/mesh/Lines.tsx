// The layer of the map that scales with the zoom: regions, routes, and the selected path.

import type { JSX } from 'preact';

import { pluralize } from '../../format';
import { navigate } from '../../shell/route';
import type { Grouping } from './groups';
import { convexHull, type Point, type Positions } from './layout';
import { decimal, toneOf, withoutAbsent, type Link, type Node } from './network';
import { linkStateOf } from './presence';
import { selectionHref, type Scene } from './scene';
import { LINK_STATE_LABELS } from './widgets';

/** The maximum number of routes drawn. More would make the map slow and unreadable. */
export const MAX_LINES = 2_000;

/** Start, control point and end of a quadratic curve. */
export type Curve = [Point, Point, Point];

/** With more nodes than this, routes do not try to avoid them, since that is no longer possible. */
const MAX_AVOIDED = 80;
const CLEARANCE = 13;

const curves = new WeakMap<Positions, WeakMap<Link, Curve>>();

export function curveOf(link: Link, positions: Positions): Curve {
  const known = curves.get(positions) ?? new WeakMap<Link, Curve>();
  const curve = known.get(link) ?? computeCurve(link, positions);
  curves.set(positions, known.set(link, curve));
  return curve;
}

/**
 * A bidirectional route curves upwards, unless it would then appear to end at a node that it only passes. A one-way
 * route curves to its left, so that the reverse route is a separate line.
 */
function computeCurve({ source, target, info }: Link, positions: Positions): Curve {
  const from = positions.get(source.id) ?? [0, 0];
  const to = positions.get(target.id) ?? [0, 0];
  const right = to[0] - from[0];
  const down = to[1] - from[1];
  const upwards = [0.1, -0.1, 0.18, -0.18, 0.26, -0.26].map((bow) => (right < 0 ? -bow : bow));
  const others = positions.size > MAX_AVOIDED ? [] : [...positions.values()].filter((at) => at !== from && at !== to);
  const choices = (info.bidirectional ? upwards : [0.18]).map((bow) => {
    const curve: Curve = [from, [from[0] + right / 2 + down * bow, from[1] + down / 2 - right * bow], to];
    const points = others.length > 0 ? Array.from({ length: 80 }, (_, index) => pointOnCurve(curve, index / 80)) : [];
    const gaps = others.map(([x, y]) => Math.min(...points.map((at) => Math.hypot(at[0] - x, at[1] - y))));
    return { curve, penalty: gaps.reduce((sum, gap) => sum + Math.max(CLEARANCE - gap, 0), 20 * Math.abs(bow)) };
  });
  return choices.reduce((best, choice) => (choice.penalty < best.penalty ? choice : best)).curve;
}

/** The point on a curve at the parameter `share`, from 0 to 1. */
export function pointOnCurve([from, control, to]: Curve, share: number): Point {
  const at = (axis: 0 | 1): number =>
    (1 - share) ** 2 * from[axis] + 2 * share * (1 - share) * control[axis] + share ** 2 * to[axis];
  return [at(0), at(1)];
}

/** The ids of the highlighted nodes and routes; `undefined`: none is highlighted, so none is dimmed. */
export function highlightedIds({ selection, network }: Scene): Set<string> | undefined {
  const { node, link, region } = selection;
  const path = selection.shortest ?? selection.path;
  const withEnds = (links: Link[]): (Link | Node)[] => links.flatMap((each) => [each, each.source, each.target]);
  let highlighted = [
    ...network.nodes.filter(({ mark }) => mark),
    ...withEnds(network.links.filter(({ mark }) => mark)),
  ];
  if (node) highlighted = [node, ...withEnds(node.links)];
  if (link) highlighted = withEnds([link]);
  if (region) {
    const isInside = ({ info }: Node): boolean => info.regionId === region.regionId;
    highlighted = [
      ...network.nodes.filter(isInside),
      ...network.links.filter(({ source, target }) => isInside(source) && isInside(target)),
    ];
  }
  if (path) highlighted = [...path.nodes, ...path.links];
  return highlighted.length > 0 ? new Set(highlighted.map(({ id }) => id)) : undefined;
}

/** The routes to draw, the most important first. Ties go round-robin over the nodes, so that none looks disconnected. */
export function drawnLinks(
  { network, loads }: Scene,
  highlighted: Set<string> | undefined,
  { hidden }: Grouping,
): Link[] {
  const weight = ({ id }: Link): number => (highlighted?.has(id) ? loads.max + 1 : 0) + (loads.byLink.get(id) ?? 0);
  const turns = new Map<Link, number>();
  for (const { links } of network.nodes) {
    for (const [turn, link] of links.entries()) turns.set(link, Math.min(turn, turns.get(link) ?? turn));
  }
  const turn = (link: Link): number => turns.get(link) ?? 0;
  return network.links
    .filter(({ source, target }) => !hidden.has(source.id) && !hidden.has(target.id))
    .toSorted((one, other) => weight(other) - weight(one) || turn(one) - turn(other))
    .slice(0, MAX_LINES);
}

/** Groups nodes by region name. */
export function byRegion(nodes: Node[]): Map<string, Node[]> {
  const placed = withoutAbsent(nodes).filter(({ region }) => region);
  return Map.groupBy(placed, ({ region }) => region?.regionName ?? '');
}

interface LinesProps {
  scene: Scene;
  grouping: Grouping;
  links: Link[];
  highlighted: Set<string> | undefined;
}

/** The routes that end in a bubble, as one line for each pair of ends. */
function Trunks({ scene, grouping: { hidden, anchors } }: { scene: Scene; grouping: Grouping }): JSX.Element {
  const endsOf = ({ source, target }: Link): string[] =>
    [source, target].map(({ id }) => String(anchors.get(id))).toSorted();
  const bundled = withoutAbsent(scene.network.links).filter(
    ({ source, target }) => hidden.get(source.id) !== hidden.get(target.id),
  );
  const trunks = [...Map.groupBy(bundled, (link) => `M${endsOf(link).join('L')}`)];
  return (
    <>
      {trunks.slice(0, MAX_LINES).map(([shape, links]) => {
        const states = links.map((link) => linkStateOf(link, scene.observed));
        const up = states.filter((state) => state === 'up').length;
        const best = (['up', 'unreported', 'down', 'damped', 'gone'] as const).find((state) => states.includes(state));
        return (
          <path
            key={shape}
            class={`mesh-trunk ${best ?? ''}`}
            d={shape}
            stroke-width={Math.min(1 + Math.log2(links.length) / 2, 4)}
          >
            <title>
              {scene.observed && `${up} up of `}
              {pluralize(links.length, 'route')}
            </title>
          </path>
        );
      })}
    </>
  );
}

export function Lines({ scene, grouping, links, highlighted }: LinesProps): JSX.Element {
  const { region } = scene.selection;
  const path = scene.selection.shortest ?? scene.selection.path;
  const positions = grouping.anchors;
  const shownNodes = scene.network.nodes.filter(({ id }) => !grouping.hidden.has(id));
  const pathSegments = path?.links.map((link, index) => {
    const [from, bow, to] = curveOf(link, positions);
    // A route that ends in a bubble is part of a straight trunk.
    const control = grouping.hidden.has(link.source.id) || grouping.hidden.has(link.target.id) ? from : bow;
    return link.source === path.nodes[index] ? `M${from}Q${control} ${to}` : `M${to}Q${control} ${from}`;
  });
  return (
    <>
      {[...byRegion(shownNodes)].map(([name, nodes]) => (
        <path
          key={name}
          class={`mesh-region ${nodes.length > 1 ? '' : 'single'} ${name === region?.regionName ? 'chosen' : ''}`}
          d={`M${convexHull(nodes.map(({ id }) => positions.get(id) ?? [0, 0])).join('L')}Z`}
          onClick={() => navigate(selectionHref({ region: name }))}
        >
          <title>Region {name}</title>
        </path>
      ))}
      <Trunks scene={scene} grouping={grouping} />
      {links.toReversed().map((link) => (
        <Line
          key={link.id}
          link={link}
          scene={scene}
          positions={positions}
          isDimmed={highlighted?.has(link.id) === false}
        />
      ))}
      {pathSegments && pathSegments.length > 0 && (
        <g class="mesh-way">
          <path class="glow" d={pathSegments.join('')} />
          <path class="core" d={pathSegments.join('')} />
          <path class="flow" d={pathSegments.join('')} />
        </g>
      )}
    </>
  );
}

function Line(props: { link: Link; scene: Scene; positions: Positions; isDimmed: boolean }): JSX.Element {
  const { link, scene, positions, isDimmed } = props;
  const [from, control, to] = curveOf(link, positions);
  const shape = `M${from}Q${control} ${to}`;
  const load = scene.loads.byLink.get(link.id) ?? 0;
  const state = linkStateOf(link, scene.observed);
  const classes = [
    'mesh-line',
    toneOf(link.info.status),
    !link.mark && state,
    link.mark,
    link.isAbsent && 'absent',
    isDimmed && 'faint',
  ];
  return (
    <g
      class={classes.filter(Boolean).join(' ')}
      style={{ '--load': scene.loads.max > 0 ? (load / scene.loads.max).toFixed(3) : '0.15' }}
      onClick={() => navigate(selectionHref({ route: link.id }))}
    >
      <title>
        {link.name}: cost {decimal(link.info.cost)}
        {state && `, ${LINK_STATE_LABELS[state]}`}
        {scene.loads.max > 0 && `, load ${pluralize(load, 'path')}`}
      </title>
      <path class="glow" d={shape} />
      <path class="core" d={shape} />
    </g>
  );
}
