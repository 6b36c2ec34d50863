// The backlog of a node or a bubble on the map: a tag with a segment each for waiting mail, parked mail and dead letters.

import type { JSX } from 'preact';

import { kindsIn, type Backlog } from './health';
import { widthOf, type LabelPlacer } from './labels';
import type { Point } from './layout';

const HEIGHT = 15;
const ICON_WIDTH = 15;
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact' });

/** SVG paths of an envelope, a P and a cross. */
const ICONS: Record<keyof Backlog, string> = {
  waiting: 'M-4-3h8v6h-8zl4 3.5 4-3.5',
  parked: 'M-2 3.5v-7h2.5a2 2 0 0 1 0 4H-2',
  dead: 'M-2.8-2.8l5.6 5.6m0-5.6l-5.6 5.6',
};

/** One segment of a tag, drawn from x = 0. Without text it serves as the legend symbol. */
export function BacklogSegment({ kind, text = '' }: { kind: keyof Backlog; text?: string }): JSX.Element {
  const width = segmentWidth(text);
  return (
    <g class={`mesh-backlog ${kind}`}>
      <rect y={-HEIGHT / 2} width={width} height={HEIGHT} rx={3} />
      <path d={ICONS[kind]} transform={`translate(${ICON_WIDTH / 2})`} />
      {text && <text x={(ICON_WIDTH + width - 4) / 2}>{text}</text>}
    </g>
  );
}

function segmentWidth(text: string): number {
  return ICON_WIDTH + (text ? widthOf(text, 10.5) + 4 : 0);
}

/** A node or a bubble, as it is on the screen. */
export interface BacklogOwner {
  key: string;
  backlog: Backlog;
  position: Point;
  radius: number;
}

/** Renders a backlog tag. Unlike a name label, it is drawn even if it overlaps others. */
export function backlogTag({ key, backlog, position, radius }: BacklogOwner, placer: LabelPlacer): JSX.Element {
  let width = 0;
  const segments = kindsIn(backlog).map((kind) => {
    const text = COMPACT.format(backlog[kind]);
    const left = width;
    width += segmentWidth(text);
    return (
      <g key={kind} transform={`translate(${left})`}>
        <BacklogSegment kind={kind} text={text} />
      </g>
    );
  });
  const above: Point = [position[0], position[1] - radius - 2 - HEIGHT / 2];
  const below: Point = [position[0], position[1] + radius + 2 + HEIGHT / 2];
  const size: Point = [width, HEIGHT];
  const [x, y] = placer.placeAt([above, below], size) ?? placer.placeBeside(position, radius + 2, size) ?? above;
  return (
    <g key={key} class="mesh-tag" transform={`translate(${x - width / 2},${y})`}>
      {segments}
    </g>
  );
}
