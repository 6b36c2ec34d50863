// A large mesh is drawn as groups of nodes, one for each region. A group opens when the zoom gives its nodes enough space.

import type { Camera } from './camera';
import { LARGE_MESH, type Point, type Positions } from './layout';
import type { Node } from './network';

/** A group opens when each of its nodes has a circle of this radius to itself, in pixels. */
const MIN_SPACING_PX = 22;
/** Closed groups that are nearer to each other than this, in pixels, share a bubble. */
const BUBBLE_GAP_PX = 54;
/** A group that is farther out of view than this, in pixels, stays closed, so that its routes need not be drawn. */
const VIEW_MARGIN_PX = 60;
/** Caps `openingScale`, so that every group can open within the camera's zoom range. */
const MAX_OPENING_SCALE = 150;
/** Nodes without a shared region are grouped by grid squares; this many squares span the mesh. */
const SQUARES = 6;

export interface Group {
  /** `undefined` if the nodes are grouped only by proximity. */
  region: string | undefined;
  name: string;
  nodes: Node[];
  centre: Point;
  radius: number;
  /** The group is open at this camera scale and above. */
  openingScale: number;
}

/** Stands for one closed group, or for several that would cover each other. */
export interface Bubble {
  /** The largest of its groups, which gives it its name and position. */
  main: Group;
  groups: Group[];
  nodes: Node[];
}

export interface Grouping {
  bubbles: Bubble[];
  /** The bubble that hides each node, keyed by node id. */
  hidden: Map<string, Bubble>;
  /** Where the lines of each node end: at its bubble, or else at the node. */
  anchors: Positions;
}

function distance(one: Point, other: Point): number {
  return Math.hypot(one[0] - other[0], one[1] - other[1]);
}

function groupOf(region: string | undefined, nodes: Node[], positions: Positions): Group {
  const points = nodes.map(({ id }): Point => positions.get(id) ?? [0, 0]);
  const mean = (axis: 0 | 1): number => points.reduce((sum, point) => sum + point[axis], 0) / points.length;
  const centre: Point = [mean(0), mean(1)];
  const distances = points.map((point) => distance(point, centre));
  const radius = Math.max(...distances);
  const spacing = radius / Math.sqrt(nodes.length);
  const name = region ?? `near ${nodes[distances.indexOf(Math.min(...distances))]?.name}`;
  return { region, name, nodes, centre, radius, openingScale: Math.min(MIN_SPACING_PX / spacing, MAX_OPENING_SCALE) };
}

/** The groups of a mesh, the largest first. A small mesh has none. */
export function groupsOf(nodes: Node[], positions: Positions): Group[] {
  if (nodes.length <= LARGE_MESH) return [];
  const groups: Group[] = [];
  const loose: Node[] = [];
  for (const [region, members] of Map.groupBy(nodes, (node) => node.region?.regionName)) {
    if (region !== undefined && members.length > 1) groups.push(groupOf(region, members, positions));
    else loose.push(...members);
  }
  const span = (axis: 0 | 1): number => {
    const values = nodes.map(({ id }) => positions.get(id)?.[axis] ?? 0);
    return Math.max(...values) - Math.min(...values);
  };
  const side = Math.max(span(0), span(1)) / SQUARES;
  const squareOf = ({ id }: Node): string => String(positions.get(id)?.map((value) => Math.round(value / side)));
  for (const members of Map.groupBy(loose, squareOf).values()) {
    if (members.length > 1) groups.push(groupOf(undefined, members, positions));
  }
  return groups.toSorted((one, other) => other.nodes.length - one.nodes.length);
}

function isOpen({ centre, radius, openingScale }: Group, { transform, size: [width, height] }: Camera): boolean {
  const [x, y] = transform.apply(centre);
  const reach = transform.k * radius + VIEW_MARGIN_PX;
  return transform.k >= openingScale && x > -reach && y > -reach && x < width + reach && y < height + reach;
}

/** The bubbles of the groups that are closed in the camera's view. */
export function bubblesIn(groups: Group[], camera: Camera): Bubble[] {
  const scale = camera.transform.k;
  const bubbles: Bubble[] = [];
  for (const group of groups.filter((each) => !isOpen(each, camera))) {
    const near = bubbles.find(({ main }) => scale * distance(main.centre, group.centre) < BUBBLE_GAP_PX);
    near?.groups.push(group);
    near?.nodes.push(...group.nodes);
    if (!near) bubbles.push({ main: group, groups: [group], nodes: [...group.nodes] });
  }
  return bubbles;
}

export function groupingOf(bubbles: Bubble[], positions: Positions): Grouping {
  const hidden = new Map(bubbles.flatMap((bubble) => bubble.nodes.map(({ id }) => [id, bubble])));
  const anchors = hidden.size > 0 ? new Map(positions) : positions;
  for (const [id, { main }] of hidden) anchors.set(id, main.centre);
  return { bubbles, hidden, anchors };
}

/** The range of scales at which a group is open but not magnified excessively. */
export function openScales({ openingScale }: Group): [number, number] {
  return [1.05 * openingScale, 2.2 * openingScale];
}
