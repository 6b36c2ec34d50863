// The parts of the map that keep their size at every zoom: nodes, names, costs, and pointers to nodes beyond the edge.

import type { JSX } from 'preact';

import { go } from '../../shell/route';
import type { Camera } from './camera';
import type { Ground } from './ground';
import { Room, shortened, widthOf } from './labels';
import type { Point } from './layout';
import { along, byRegion, curveOf, type Curve } from './Lines';
import { MARK_SIGNS, decimal, statusWord, toneOf, type Link, type Node } from './network';
import { choose, type Scene } from './scene';

/** With more nodes in view than these, only those that stand out get a name. */
export const MOST_NAMES = 200;
const MOST_POINTERS = 6;

export type Look = 'silent' | 'current' | 'behind' | 'warning' | 'bad';

const SHAPES: Partial<Record<Look, string>> = {
  current: 'M-.5 0l.35.4L.5-.35',
  behind: 'M0-.55V0l.42.3',
  warning: 'M0-.5V.08M0 .5v.01',
  bad: 'M-.4-.4l.8.8m0-.8l-.8.8',
};

/** Trouble with a node matters more than the revision that it has applied. */
export function lookOf(node: Node, { reports }: Scene): Look {
  const tone = toneOf(node.info.status);
  return tone === 'bad' || tone === 'warning' ? tone : (reports.get(node.id)?.standing ?? 'silent');
}

export function Dot({ look, radius, isSquare }: { look: Look; radius: number; isSquare?: boolean }): JSX.Element {
  return (
    <g class={`mesh-dot ${look}`} transform={`scale(${radius})`}>
      <rect x={-1} y={-1} width={2} height={2} rx={isSquare ? 0.25 : 1} />
      {SHAPES[look] && <path d={SHAPES[look]} />}
    </g>
  );
}

interface SignsProps {
  scene: Scene;
  ground: Ground;
  camera: Camera;
  links: Link[];
  lit: Set<string> | undefined;
}

interface Stop {
  node: Node;
  at: Point;
  radius: number;
}

export function isWithin([x, y]: Point, [width, height]: Point, margin = 0): boolean {
  return x >= margin && y >= margin && x <= width - margin && y <= height - margin;
}

export function Signs({ scene, ground, camera: { size, transform }, links, lit }: SignsProps): JSX.Element {
  const all = scene.network.nodes.map((node) => ({ node, at: transform.apply(ground.places.get(node.id) ?? [0, 0]) }));
  const inView = all.filter(({ at }) => isWithin(at, size));
  const isCrowded = inView.length > MOST_NAMES;
  const unit = isCrowded ? 0.4 : size[0] < 500 ? 0.75 : 1;
  const rank = (node: Node): number => (lit?.has(node.id) ? 1e6 : 0) + node.links.length;
  const stops = inView
    .map((stop) => ({ ...stop, radius: unit * Math.min(4.6 + 0.5 * stop.node.links.length, 9) }))
    .toSorted((one, other) => rank(other.node) - rank(one.node));
  const curves = links
    .map((link) => ({ link, curve: curveOf(link, ground.places).map((point) => transform.apply(point)) as Curve }))
    .filter(({ link, curve }) => (!isCrowded || lit?.has(link.id)) && curve.some((point) => isWithin(point, size)))
    .slice(0, 2 * MOST_NAMES);

  const room = new Room(size);
  for (const { at, radius } of stops) room.block(at, radius + 1);
  for (const { curve } of curves) room.shun(Array.from({ length: 40 }, (_, index) => along(curve, index / 40)));
  const beyond = all.length - inView.length <= MOST_POINTERS ? all.filter(({ at }) => !isWithin(at, size)) : [];
  const pointers = beyond.map(({ node, at }) => pointer(node, at, curves, room, size));
  const named = stops.filter(({ node }) => !isCrowded || lit?.has(node.id)).slice(0, MOST_NAMES);
  const names = named.map((stop) => name(stop, room, lit?.has(stop.node.id) === false));
  const regions = isCrowded ? [] : regionNames(stops, room);
  const costs = curves
    .filter(({ link }) => lit?.has(link.id) ?? true)
    .map(({ link, curve }) => cost(link, curve, room, lit !== undefined));
  return (
    <>
      <g>{curves.map(({ link, curve }) => !link.info.bidirectional && arrow(link, curve))}</g>
      <g>{regions}</g>
      <g>{costs}</g>
      <g>{stops.toReversed().map((stop) => station(stop, scene, ground, lit?.has(stop.node.id) === false))}</g>
      <g>{names}</g>
      <g>{pointers}</g>
    </>
  );
}

function station({ node, at, radius }: Stop, scene: Scene, ground: Ground, isFaint: boolean): JSX.Element {
  const { node: chosen, path } = scene.chosen;
  const isChosen = node === chosen || node === path?.nodes[0] || node === path?.nodes.at(-1);
  const classes = ['mesh-node', node.mark, node.isAbsent && 'absent', isFaint && 'faint'];
  return (
    <g
      key={node.id}
      class={classes.filter(Boolean).join(' ')}
      transform={`translate(${at.map((pixels) => pixels.toFixed(1))})`}
      onClick={() => go(choose({ node: node.name }))}
    >
      <title>
        {node.name}: {statusWord(node.info.status)}
      </title>
      <circle class={isChosen || node.mark ? 'ring lit' : 'ring'} r={radius + 5} />
      <Dot look={lookOf(node, scene)} radius={radius} isSquare={ground.unplaced.has(node.id)} />
    </g>
  );
}

function name({ node, at, radius }: Stop, room: Room, isFaint: boolean): JSX.Element | undefined {
  const text = `${node.mark ? `${MARK_SIGNS[node.mark]} ` : ''}${shortened(node.name)}`;
  const middle = room.beside(at, radius + (node.mark ? 8 : 6), [widthOf(text, 12), 13]);
  return (
    middle && (
      <text key={node.id} class={`mesh-name ${node.mark ?? ''} ${isFaint ? 'faint' : ''}`} x={middle[0]} y={middle[1]}>
        {text}
      </text>
    )
  );
}

/** Regions with several nodes get their name above or below them. */
function regionNames(stops: Stop[], room: Room): (JSX.Element | undefined)[] {
  const places = new Map(stops.map(({ node, at }) => [node, at]));
  return [...byRegion([...places.keys()])].map(([region, nodes]) => {
    const points = nodes.map((node): Point => places.get(node) ?? [0, 0]).toSorted((one, other) => one[1] - other[1]);
    const [top, bottom, text] = [points[0], points.at(-1), shortened(region)];
    if (!top || !bottom || top === bottom) return undefined;
    const choices = [26, 38].flatMap((gap): Point[] => [
      [top[0], top[1] - gap],
      [bottom[0], bottom[1] + gap],
    ]);
    const middle = room.at(choices, [widthOf(text, 13), 14]);
    return (
      middle && (
        <text key={region} class="mesh-name region" x={middle[0]} y={middle[1]}>
          {text}
        </text>
      )
    );
  });
}

function cost(link: Link, curve: Curve, room: Room, standsOut: boolean): JSX.Element | undefined {
  const tone = toneOf(link.info.status);
  const signs = [link.mark && MARK_SIGNS[link.mark], tone === 'bad' && '✕', tone === 'warning' && '▲'].filter(Boolean);
  const text = [...signs, decimal(link.info.cost)].join(' ');
  const width = widthOf(text, 9.5) + 8;
  // A short line would vanish under its cost.
  const length = Math.hypot(curve[0][0] - curve[2][0], curve[0][1] - curve[2][1]);
  if (length < width + 44 && !standsOut && signs.length === 0) return undefined;
  const choices = [0.5, 0.4, 0.6, 0.3, 0.15, 0.85].map((share) => along(curve, share));
  const middle = room.at(choices, [width + 2, 16]);
  return (
    middle && (
      <g key={link.id} class={`mesh-cost ${link.mark ?? tone}`} transform={`translate(${middle})`}>
        <rect x={-width / 2} y={-7} width={width} height={14} rx={7} />
        <text>{text}</text>
      </g>
    )
  );
}

function arrow(link: Link, curve: Curve): JSX.Element {
  const [at, ahead] = [along(curve, 0.72), along(curve, 0.73)];
  const degrees = (Math.atan2(ahead[1] - at[1], ahead[0] - at[0]) * 180) / Math.PI;
  return <path key={link.id} class="mesh-arrow" d="M-4-4 5 0-4 4Z" transform={`translate(${at}) rotate(${degrees})`} />;
}

/** Names a node that is out of view, where a route to it leaves the map, or else in its direction. */
function pointer(
  node: Node,
  at: Point,
  curves: { link: Link; curve: Curve }[],
  room: Room,
  [width, height]: Point,
): JSX.Element | undefined {
  const sign = at[0] < 0 ? '←' : at[0] > width ? '→' : at[1] < 0 ? '↑' : '↓';
  const text = `${sign} ${shortened(node.name)}`;
  const wide = widthOf(text, 12) + 18;
  const exits = curves.flatMap(({ link, curve }) => {
    if (link.source !== node && link.target !== node) return [];
    const points = Array.from({ length: 100 }, (_, index) => along(curve, index / 100));
    const inside = points.filter((point) => isWithin(point, [width, height]));
    return link.source === node ? inside.slice(0, 1) : inside.slice(-1);
  });
  const choices = [...exits, at].map(([x, y]): Point => [
    Math.max(wide / 2 + 8, Math.min(x, width - wide / 2 - 8)),
    Math.max(20, Math.min(y, height - 20)),
  ]);
  const middle = room.at(choices, [wide, 24]);
  return (
    middle && (
      <g
        key={node.id}
        class="mesh-pointer"
        transform={`translate(${middle})`}
        onClick={() => go(choose({ node: node.name }))}
      >
        <rect x={-wide / 2} y={-11} width={wide} height={22} rx={11} />
        <text>{text}</text>
      </g>
    )
  );
}
