// Collapsed groups of nodes on the map: a bubble with a name, a count, and a ring that shows the share of present
// nodes. The rest of the ring is red if a node has failed, and else grey, like the markers of the nodes.

import type { JSX } from 'preact';

import { count, pluralize } from '../../format';
import type { Bubble } from './groups';
import { truncate, widthOf, type LabelPlacer } from './labels';
import type { Point } from './layout';
import { withoutAbsent } from './network';
import { countPresent, hasFailed, type Live } from './presence';

export interface PlacedBubble {
  bubble: Bubble;
  position: Point;
}

export function radiusOf({ nodes }: Bubble): number {
  return nodes.length < 100 ? 21 : 26;
}

function nameOf({ main, groups }: Bubble): string {
  return groups.length > 1 ? `${truncate(main.name)} +${groups.length - 1}` : truncate(main.name);
}

interface BubbleMarkerProps extends PlacedBubble {
  live: Live;
  highlighted: Set<string> | undefined;
  onOpen: (bubble: Bubble) => void;
}

export function BubbleMarker({ bubble, position, live, highlighted, onOpen }: BubbleMarkerProps): JSX.Element {
  const { observed } = live;
  const nodes = withoutAbsent(bubble.nodes);
  const present = observed ? countPresent(nodes, observed) : nodes.length;
  const failed = nodes.filter((node) => hasFailed(node, live)).length;
  const radius = radiusOf(bubble);
  const isLit = highlighted && bubble.nodes.some(({ id }) => highlighted.has(id));
  const text = observed ? `${present}/${nodes.length}` : count(nodes.length);
  const classes = [
    'mesh-bubble',
    observed && (present < nodes.length ? 'partial' : 'whole'),
    present === 0 && 'gone',
    failed > 0 && 'failed',
  ];
  return (
    <g
      class={classes.filter(Boolean).join(' ')}
      transform={`translate(${position.map((pixels) => pixels.toFixed(1))})`}
      onClick={() => onOpen(bubble)}
    >
      <title>
        {bubble.groups.map(({ name }) => name).join(', ')}: {observed && `${count(present)} present of `}
        {pluralize(nodes.length, 'node')}
        {failed > 0 && `, ${count(failed)} failed`}
      </title>
      {isLit && <circle class="lit" r={radius + 4} />}
      <circle class="disc" r={radius} />
      {observed && present > 0 && (
        <circle class="share" r={radius} pathLength={nodes.length} stroke-dasharray={`${present} ${nodes.length}`} />
      )}
      <text textLength={text.length > 5 ? 2 * radius - 11 : undefined} lengthAdjust="spacingAndGlyphs">
        {text}
      </text>
    </g>
  );
}

export function bubbleLabel(
  { bubble, position }: PlacedBubble,
  placer: LabelPlacer,
  isRequired: boolean,
): JSX.Element | undefined {
  const text = nameOf(bubble);
  const middle = placer.placeBeside(position, radiusOf(bubble) + 5, [widthOf(text, 12), 13], isRequired);
  return (
    middle && (
      <text key={bubble.main.name} class="mesh-name group" x={middle[0]} y={middle[1]}>
        {text}
      </text>
    )
  );
}
