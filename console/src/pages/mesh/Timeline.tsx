// The history of a mesh as a slider: a stop for each change, and a last one for now.

import type { JSX } from 'preact';

import { pluralize, time } from '../../format';
import { navigate } from '../../shell/route';
import { causeOf, type Step } from './history';
import { revisionHref, type Scene } from './scene';

/** How many stops the slider shows at once. */
const WINDOW = 60;
const KEYS: Record<string, number> = {
  ArrowLeft: -1,
  ArrowDown: -1,
  ArrowRight: 1,
  ArrowUp: 1,
  PageDown: -WINDOW / 2,
  PageUp: WINDOW / 2,
  Home: -Infinity,
  End: Infinity,
};

/**
 * The position of each stop, in percent. Gaps grow with the logarithm of the elapsed time, so that both a burst and a
 * quiet month are visible.
 */
function positionsOf(stops: (Step | undefined)[]): number[] {
  let sum = 0;
  const sums = stops.map((stop, index) => {
    const pauseMs = Number((stop?.atMs ?? 0n) - (stops[index - 1]?.atMs ?? 0n));
    if (index > 0) sum += 1 + Math.log10(1 + Math.max(pauseMs, 0) / 1_000);
    return sum;
  });
  return sums.map((each) => (100 * each) / (sum || 1));
}

function describeStep(step: Step | undefined): string {
  if (!step) return 'Now';
  return `Revision ${step.revision}, ${time(step.atMs)}: ${step.author} ${causeOf(step)}`;
}

export function Timeline({ scene: { steps, step } }: { scene: Scene }): JSX.Element {
  const index = step ? steps.indexOf(step) : steps.length;
  const end = steps.length + 1 - Math.floor((steps.length - index) / WINDOW) * WINDOW;
  const start = Math.max(0, end - WINDOW);
  const stops = [...steps, undefined].slice(start, end);
  const positions = positionsOf(stops);
  const goTo = (wanted: number): void => navigate(revisionHref(steps[Math.max(0, Math.min(wanted, steps.length))]));
  const onKeyDown = (event: KeyboardEvent): void => {
    const move = KEYS[event.key];
    if (move === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    goTo(index + move);
  };
  const point = (event: PointerEvent): void => {
    if (event.buttons !== 1) return;
    const { left, width } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    const distances = positions.map((position) => Math.abs(left + (position * width) / 100 - event.clientX));
    goTo(start + distances.indexOf(Math.min(...distances)));
  };
  const first = stops[0];
  const last = stops.at(-1);
  return (
    <div class="mesh-time">
      <button aria-disabled={index === 0} onClick={() => goTo(index - 1)}>
        Earlier
      </button>
      <div
        class="track"
        role="slider"
        tabIndex={0}
        aria-label="History"
        aria-valuemin={0}
        aria-valuemax={steps.length}
        aria-valuenow={index}
        aria-valuetext={describeStep(step)}
        onKeyDown={onKeyDown}
        onPointerDown={point}
        onPointerMove={point}
      >
        <span class="past" style={{ width: `${positions[index - start]}%` }} />
        {stops.map((stop, offset) => (
          <span
            key={start + offset}
            class={`stop ${stop?.cause.case ?? 'now'} ${stop === step ? 'here' : ''}`}
            style={{ left: `${positions[offset]}%`, '--size': Math.min(Math.log10(1 + (stop?.edits.length ?? 0)), 2) }}
            title={describeStep(stop)}
          >
            {stop && (stop === step || stops.length <= 12) && <small>{String(stop.revision)}</small>}
          </span>
        ))}
        <span class="ends">
          <span>{first && time(first.atMs)}</span>
          <span>{pluralize(steps.length, 'change')}</span>
          <span>{last ? time(last.atMs) : 'now'}</span>
        </span>
      </div>
      <button aria-disabled={!step} onClick={() => goTo(index + 1)}>
        Later
      </button>
      <button aria-disabled={!step} onClick={() => goTo(steps.length)}>
        Now
      </button>
    </div>
  );
}
