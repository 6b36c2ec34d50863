// A time-series chart, drawn by uPlot in the colours of the page. For accessibility, callers also show its values as text.

import 'uplot/dist/uPlot.min.css';

import type { JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';

import { time } from '../../format';

/** The minimum span of the time axis. */
const MIN_SPAN_SECONDS = 15;

export interface Line {
  /** `null` leaves a gap in the line. */
  values: (number | null)[];
  isDashed?: boolean;
}

interface ChartProps {
  label: string;
  /** Charts of one group share their cursor. */
  group: string;
  /** The x values, as Unix time in seconds. */
  seconds: number[];
  lines: Line[];
  format: (value: number) => string;
  showsTime?: boolean;
  /** Called with the time under the pointer. */
  onPoint: (second: number | undefined) => void;
}

/** Lines use the element's CSS `color`. Only `seconds` and the values of the lines may change between renders. */
export function Chart(props: ChartProps): JSX.Element {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const hasValues = props.seconds.length > 0;
  useEffect(() => {
    const element = container.current;
    // Creating a chart is slow, so it is put off until there is data, and does not delay the first render.
    if (!element || !hasValues) return undefined;
    const chart = new uPlot(options(element, props), [[]], element);
    plot.current = chart;
    const resizeObserver = new ResizeObserver(() =>
      chart.setSize({ width: element.clientWidth, height: element.clientHeight }),
    );
    resizeObserver.observe(element);
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    const repaint = () => chart.redraw(false);
    scheme.addEventListener('change', repaint);
    return () => {
      scheme.removeEventListener('change', repaint);
      resizeObserver.disconnect();
      chart.destroy();
    };
  }, [hasValues]);
  useEffect(() => {
    plot.current?.setData([props.seconds, ...props.lines.map(({ values }) => values)]);
  }, [props.seconds.at(-1)]);
  return <div ref={container} class="chart" role="img" aria-label={props.label} />;
}

function options(element: HTMLElement, { group, lines, format, showsTime, onPoint }: ChartProps): uPlot.Options {
  // A canvas cannot use CSS variables, so the style sheet assigns the colours to properties that the browser resolves.
  const colour = (property: 'color' | 'caretColor' | 'outlineColor') => () => getComputedStyle(element)[property];
  const lineColour = colour('color');
  const labelColour = colour('caretColor');
  const gridColour = colour('outlineColor');
  const axis = { stroke: labelColour, font: '11px system-ui, sans-serif', ticks: { show: false }, gap: 6 };
  const series = lines.map(({ isDashed }): uPlot.Series => {
    const points = { show: false, filter: lonePoints, size: 4, fill: lineColour };
    if (isDashed) return { stroke: lineColour, width: 1.25, dash: [4, 3], points };
    return { stroke: lineColour, width: 2, fill: (plot) => fade(plot, lineColour()), points };
  });
  return {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [8, 4, showsTime ? 0 : 8, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false }, sync: { key: group } },
    scales: {
      x: { time: false, range: (_, first, last) => [Math.min(first, last - MIN_SPAN_SECONDS), last] },
      y: { range: (_, __, max) => [0, (max || 1) * 1.15] },
    },
    axes: [
      {
        ...axis,
        show: Boolean(showsTime),
        size: 22,
        space: 90,
        incrs: [5, 10, 15, 30, 60, 120, 300],
        grid: { show: false },
        values: (_, seconds) => seconds.map((second) => time(second * 1_000).slice(-8)),
      },
      {
        ...axis,
        size: 56,
        space: 26,
        grid: { stroke: gridColour, width: 1 },
        values: (_, values) => values.map((value) => (value === 0 ? '0' : format(value))),
      },
    ],
    series: [{}, ...series],
    hooks: { setCursor: [({ cursor, data }) => onPoint(data[0][cursor.idx ?? -1])] },
  };
}

/** The indexes of isolated values between two gaps, which a line alone would not show. */
function lonePoints({ data }: uPlot, line: number): number[] {
  const has = (index: number): boolean => typeof data[line]?.[index] === 'number';
  return [...data[0].keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

function fade({ ctx, bbox }: uPlot, rgb: string): CanvasGradient {
  const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height);
  gradient.addColorStop(0, rgb.replace(')', ', 0.28)'));
  gradient.addColorStop(1, rgb.replace(')', ', 0.02)'));
  return gradient;
}
