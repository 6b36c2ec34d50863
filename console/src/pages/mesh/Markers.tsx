// The layer of the map that keeps its size at every zoom: node markers, labels, and pointers to nodes that are off screen.

import type { JSX } from 'preact';

import { navigate } from '../../shell/route';
import { backlogTag } from './BacklogTag';
import type { Basemap } from './basemap';
import { BubbleMarker, bubbleLabel, radiusOf } from './Bubbles';
import type { Camera } from './camera';
import type { Bubble, Grouping } from './groups';
import { backlogOf, sizeOf, type AbsenceReason } from './health';
import { LabelPlacer, truncate, widthOf } from './labels';
import { LARGE_MESH, type Point } from './layout';
import { byRegion, curveOf, pointOnCurve, type Curve } from './Lines';
import { MARK_SIGNS, decimal, statusWord, toneOf, type Link, type Node } from './network';
import { hasFailed, instancesOn, isDrained, linkStateOf, observedAbsence, type LinkState } from './presence';
import { selectionHref, type Scene } from './scene';
import { ABSENCE_LABELS, LINK_STATE_TONES, backlogWords, presenceWords, sinceOf } from './widgets';

/** With more nodes in view than these, only highlighted ones get a label. */
export const MAX_LABELS = 200;
const MAX_POINTERS = 6;
/** This many failed nodes, and as many bubbles with one, are named before all others, even if there is no space. */
const MAX_FAILURE_LABELS = 10;
/** Only the largest backlogs in view get a tag. */
const MAX_TAGS = 60;

export type NodeStyle =
  'silent' | 'present' | 'current' | 'behind' | 'apply-failed' | 'drained' | 'warning' | 'bad' | AbsenceReason;

const SHAPES: Partial<Record<NodeStyle, string>> = {
  current: 'M-.5 0l.35.4L.5-.35',
  present: 'M-.12 0a.12.12 0 1 0 .24 0a.12.12 0 1 0-.24 0',
  'apply-failed': 'M0-.5V.08M0 .5v.01',
  drained: 'M-.25-.4v.8m.5 0v-.8',
  gone: 'M-.45 0h.9',
  left: 'M-.45 0h.9',
  failed: 'M-.4-.4l.8.8m0-.8l-.8.8',
  behind: 'M0-.55V0l.42.3',
  warning: 'M0-.5V.08M0 .5v.01',
  bad: 'M-.4-.4l.8.8m0-.8l-.8.8',
};

/**
 * The marker style of a node. In order of priority: a missing engine, a problem with the node, its applied revision.
 */
export function styleOf(node: Node, scene: Scene): NodeStyle {
  const { reports, observed } = scene;
  const absence = observedAbsence(node, scene);
  if (absence) return absence.reason;
  if (isDrained(node)) return 'drained';
  const report = reports.get(node.id);
  if (report?.failure) return 'apply-failed';
  const tone = toneOf(node.info.status);
  if (tone === 'bad' || tone === 'warning') return tone;
  const syncState = report?.syncState ?? 'silent';
  return observed && syncState === 'silent' ? 'present' : syncState;
}

export function Dot({
  nodeStyle,
  radius,
  isSquare,
}: {
  nodeStyle: NodeStyle;
  radius: number;
  isSquare?: boolean;
}): JSX.Element {
  return (
    <g class={`mesh-dot ${nodeStyle}`} transform={`scale(${radius})`}>
      <rect x={-1} y={-1} width={2} height={2} rx={isSquare ? 0.25 : 1} />
      {SHAPES[nodeStyle] && <path d={SHAPES[nodeStyle]} />}
    </g>
  );
}

interface MarkersProps {
  scene: Scene;
  basemap: Basemap;
  camera: Camera;
  links: Link[];
  highlighted: Set<string> | undefined;
  grouping: Grouping;
  onOpen: (bubble: Bubble) => void;
}

interface Marker {
  node: Node;
  position: Point;
  radius: number;
}

export function isWithin([x, y]: Point, [width, height]: Point, margin = 0): boolean {
  return x >= margin && y >= margin && x <= width - margin && y <= height - margin;
}

export function Markers({
  scene,
  basemap,
  camera: { size, transform },
  links,
  highlighted,
  grouping,
  onOpen,
}: MarkersProps): JSX.Element {
  const bubbles = grouping.bubbles
    .map((bubble) => ({ bubble, position: transform.apply(bubble.main.centre) }))
    .filter(({ bubble, position }) => isWithin(position, size, -radiusOf(bubble)));
  const all = scene.network.nodes
    .filter(({ id }) => !grouping.hidden.has(id))
    .map((node) => ({
      node,
      position: transform.apply(basemap.positions.get(node.id) ?? [0, 0]),
    }));
  const inView = all.filter(({ position }) => isWithin(position, size));
  const isCrowded = inView.length > MAX_LABELS;
  const scale = isCrowded ? 0.4 : size[0] < 500 ? 0.75 : 1;
  const rank = (node: Node): number =>
    (hasFailed(node, scene) ? 2e6 : 0) + (highlighted?.has(node.id) ? 1e6 : 0) + node.links.length;
  const markers = inView
    .map((marker) => ({ ...marker, radius: scale * Math.min(4.6 + 0.5 * marker.node.links.length, 9) }))
    .toSorted((one, other) => rank(other.node) - rank(one.node));
  // In a large mesh the costs of all routes would hide its nodes.
  const isLarge = scene.network.nodes.length > LARGE_MESH;
  const hasCost = (link: Link): boolean => {
    const state = linkStateOf(link, scene.observed);
    if (state === 'down' || state === 'damped' || (link.mark && highlighted?.has(link.id))) return true;
    if (state === 'gone' || (isLarge && scene.selection.region)) return false;
    return highlighted?.has(link.id) ?? !isLarge;
  };
  const curves = links
    .filter((link) => !isLarge || !link.info.bidirectional || hasCost(link))
    .map((link) => ({ link, curve: curveOf(link, basemap.positions).map((point) => transform.apply(point)) as Curve }))
    .filter(
      ({ link, curve }) => (!isCrowded || highlighted?.has(link.id)) && curve.some((point) => isWithin(point, size)),
    )
    .slice(0, 2 * MAX_LABELS);

  const placer = new LabelPlacer(size);
  for (const { position, radius } of markers) placer.addNode(position, radius + 1);
  for (const { bubble, position } of bubbles) placer.addNode(position, radiusOf(bubble) + 1);
  for (const { curve } of curves)
    placer.addLine(Array.from({ length: 40 }, (_, index) => pointOnCurve(curve, index / 40)));
  const offScreen =
    all.length - inView.length <= MAX_POINTERS ? all.filter(({ position }) => !isWithin(position, size)) : [];
  const pointers = offScreen.map(({ node, position }) => pointer(node, scene, position, curves, placer, size));
  const failed = markers.filter(({ node }) => hasFailed(node, scene)).slice(0, MAX_FAILURE_LABELS);
  const failedBubbles = bubbles
    .filter(({ bubble }) => bubble.nodes.some((node) => hasFailed(node, scene)))
    .slice(0, MAX_FAILURE_LABELS);
  const failureNames = [
    ...failed.map((marker) => nodeLabel(marker, scene, placer, 'failed')),
    ...failedBubbles.map((bubble) => bubbleLabel(bubble, placer, true)),
  ];
  const owners = [
    ...markers.map(({ node, ...position }) => ({
      ...position,
      key: node.id,
      backlog: backlogOf([node], scene.health),
    })),
    ...bubbles.map(({ bubble, position }) => ({
      position,
      radius: radiusOf(bubble),
      key: bubble.main.name,
      backlog: backlogOf(bubble.nodes, scene.health),
    })),
  ];
  const tags = owners
    .filter(({ backlog }) => sizeOf(backlog) > 0)
    .toSorted((one, other) => sizeOf(other.backlog) - sizeOf(one.backlog))
    .slice(0, MAX_TAGS)
    .map((owner) => backlogTag(owner, placer));
  const groupNames = bubbles
    .filter((bubble) => !failedBubbles.includes(bubble))
    .map((bubble) => bubbleLabel(bubble, placer, false));
  const isFaint = (node: Node): boolean =>
    highlighted?.has(node.id) === false || observedAbsence(node, scene) !== undefined;
  const names = markers
    .filter((marker) => !failed.includes(marker) && (!isCrowded || highlighted?.has(marker.node.id)))
    .slice(0, MAX_LABELS)
    .map((marker) => nodeLabel(marker, scene, placer, isFaint(marker.node) ? 'faint' : ''));
  const regions = isCrowded ? [] : regionNames(markers, placer);
  const costs = curves
    .filter(({ link }) => hasCost(link))
    .map(({ link, curve }) =>
      costLabel(link, linkStateOf(link, scene.observed), curve, placer, highlighted !== undefined),
    );
  return (
    <>
      <g>{curves.map(({ link, curve }) => !link.info.bidirectional && arrow(link, curve))}</g>
      <g>{regions}</g>
      <g>{costs}</g>
      <g>
        {markers
          .toReversed()
          .map((marker) => nodeMarker(marker, scene, basemap, highlighted?.has(marker.node.id) === false))}
      </g>
      <g>
        {bubbles.map((placed) => (
          <BubbleMarker
            key={placed.bubble.main.name}
            {...placed}
            live={scene}
            highlighted={highlighted}
            onOpen={onOpen}
          />
        ))}
      </g>
      <g>{groupNames}</g>
      <g>{names}</g>
      <g>{tags}</g>
      <g>{failureNames}</g>
      <g>{pointers}</g>
    </>
  );
}

function nodeMarker(
  { node, position, radius }: Marker,
  scene: Scene,
  basemap: Basemap,
  isDimmed: boolean,
): JSX.Element {
  const { node: selectedNode, shortest } = scene.selection;
  const path = shortest ?? scene.selection.path;
  const from = scene.step ? undefined : (selectedNode?.name ?? shortest?.from);
  const select = ({ shiftKey }: MouseEvent): void => {
    const by = shortest?.byLatency ? 'latency' : undefined;
    navigate(selectionHref(shiftKey && from ? { from, to: node.name, by } : { node: node.name }));
  };
  const isSelected = node === selectedNode || node === path?.nodes[0] || node === path?.nodes.at(-1);
  const classes = ['mesh-node', node.mark, node.isAbsent && 'absent', isDimmed && 'faint'];
  return (
    <g
      key={node.id}
      class={classes.filter(Boolean).join(' ')}
      transform={`translate(${position.map((pixels) => pixels.toFixed(1))})`}
      onClick={select}
    >
      <title>{tooltipOf(node, scene)}</title>
      <circle class={isSelected || node.mark ? 'ring lit' : 'ring'} r={radius + 5} />
      <Dot nodeStyle={styleOf(node, scene)} radius={radius} isSquare={basemap.unplaced.has(node.id)} />
    </g>
  );
}

function tooltipOf(node: Node, scene: Scene): string {
  const state = scene.observed ? presenceWords(node, scene) : `configured as ${statusWord(node.info.status)}`;
  const details = {
    Since: sinceOf(node, scene),
    Backlog: backlogWords(backlogOf([node], scene.health)),
    Services: serviceNames(node, scene).join(', '),
  };
  const lines = Object.entries(details).flatMap(([title, text]) => (text ? [`${title} ${text}`] : []));
  return [`${node.name}: ${state}`, ...lines].join('\n');
}

function serviceNames(node: Node, scene: Scene): string[] {
  const degradedFirst = instancesOn([node], scene).toSorted(
    (one, other) => Number(!one.service.problem) - Number(!other.service.problem),
  );
  return [...new Set(degradedFirst.map(({ service: { name, problem } }) => (problem ? `▲ ${name}` : name)))];
}

/** The name, and below it the services if there is space. */
function nodeLabel(
  { node, position, radius }: Marker,
  scene: Scene,
  placer: LabelPlacer,
  emphasis: 'failed' | 'faint' | '',
): JSX.Element | undefined {
  const text = `${node.mark ? `${MARK_SIGNS[node.mark]} ` : ''}${truncate(node.name)}`;
  const [first, ...others] = serviceNames(node, scene);
  const services = first && `${truncate(first)}${others.length > 0 ? ` +${others.length}` : ''}`;
  const isDegraded = instancesOn([node], scene).some(({ service }) => service.problem);
  const gap = radius + (node.mark ? 8 : 6);
  const width = widthOf(text, 12);
  const both = services ? placer.placeBeside(position, gap, [Math.max(width, widthOf(services, 10.5)), 25]) : undefined;
  const middle = both ?? placer.placeBeside(position, gap, [width, 13], emphasis === 'failed');
  if (!middle) return undefined;
  const [x, y] = middle;
  return (
    <g key={node.id}>
      <text class={`mesh-name ${node.mark ?? ''} ${emphasis}`} x={x} y={both ? y - 6 : y}>
        {text}
      </text>
      {both && (
        <text class={isDegraded ? 'mesh-name services degraded' : 'mesh-name services'} x={x} y={y + 6}>
          {services}
        </text>
      )}
    </g>
  );
}

/** Regions with several nodes get their name above or below them. */
function regionNames(markers: Marker[], placer: LabelPlacer): (JSX.Element | undefined)[] {
  const positions = new Map(markers.map(({ node, position }) => [node, position]));
  return [...byRegion([...positions.keys()])].map(([region, nodes]) => {
    const points = nodes
      .map((node): Point => positions.get(node) ?? [0, 0])
      .toSorted((one, other) => one[1] - other[1]);
    const top = points[0];
    const bottom = points.at(-1);
    const text = truncate(region);
    if (!top || !bottom || top === bottom) return undefined;
    const choices = [26, 38].flatMap((gap): Point[] => [
      [top[0], top[1] - gap],
      [bottom[0], bottom[1] + gap],
    ]);
    const middle = placer.placeAt(choices, [widthOf(text, 13), 14]);
    return (
      middle && (
        <text key={region} class="mesh-name region" x={middle[0]} y={middle[1]}>
          {text}
        </text>
      )
    );
  });
}

function costLabel(
  link: Link,
  state: LinkState | undefined,
  curve: Curve,
  placer: LabelPlacer,
  isHighlighted: boolean,
): JSX.Element | undefined {
  const isDown = state === 'down' || state === 'damped';
  const tone = isDown ? LINK_STATE_TONES[state] : toneOf(link.info.status);
  const signs = [link.mark && MARK_SIGNS[link.mark], tone === 'bad' && '✕', tone === 'warning' && '▲'].filter(Boolean);
  const text = [...signs, isDown ? state : decimal(link.info.cost)].join(' ');
  const width = widthOf(text, 9.5) + 8;
  // Omit the label if it would hide a short line.
  const length = Math.hypot(curve[0][0] - curve[2][0], curve[0][1] - curve[2][1]);
  if (length < width + 44 && !isHighlighted && signs.length === 0) return undefined;
  const choices = [0.5, 0.4, 0.6, 0.3, 0.15, 0.85].map((share) => pointOnCurve(curve, share));
  const middle = placer.placeAt(choices, [width + 2, 16]);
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
  const position = pointOnCurve(curve, 0.72);
  const ahead = pointOnCurve(curve, 0.73);
  const degrees = (Math.atan2(ahead[1] - position[1], ahead[0] - position[0]) * 180) / Math.PI;
  return (
    <path key={link.id} class="mesh-arrow" d="M-4-4 5 0-4 4Z" transform={`translate(${position}) rotate(${degrees})`} />
  );
}

/** Labels an off-screen node where a route to it leaves the viewport, or else at the edge in its direction. */
function pointer(
  node: Node,
  scene: Scene,
  position: Point,
  curves: { link: Link; curve: Curve }[],
  placer: LabelPlacer,
  [width, height]: Point,
): JSX.Element | undefined {
  const sign = position[0] < 0 ? '←' : position[0] > width ? '→' : position[1] < 0 ? '↑' : '↓';
  const absence = observedAbsence(node, scene);
  const text = `${sign} ${truncate(node.name)}${absence ? `: ${ABSENCE_LABELS[absence.reason]}` : ''}`;
  const labelWidth = widthOf(text, 12) + 18;
  const exits = curves.flatMap(({ link, curve }) => {
    if (link.source !== node && link.target !== node) return [];
    const points = Array.from({ length: 100 }, (_, index) => pointOnCurve(curve, index / 100));
    const inside = points.filter((point) => isWithin(point, [width, height]));
    return link.source === node ? inside.slice(0, 1) : inside.slice(-1);
  });
  const choices = [...exits, position].map(([x, y]): Point => [
    Math.max(labelWidth / 2 + 8, Math.min(x, width - labelWidth / 2 - 8)),
    Math.max(20, Math.min(y, height - 20)),
  ]);
  const middle = placer.placeAt(choices, [labelWidth, 24]);
  return (
    middle && (
      <g
        key={node.id}
        class={`mesh-pointer ${absence?.reason ?? ''}`}
        transform={`translate(${middle})`}
        onClick={() => navigate(selectionHref({ node: node.name }))}
      >
        <rect x={-labelWidth / 2} y={-11} width={labelWidth} height={22} rx={11} />
        <text>{text}</text>
      </g>
    )
  );
}
