// Pan and zoom of the map, by mouse, touch, buttons and keys.

import { select } from 'd3-selection';
import { zoom, zoomIdentity, type D3ZoomEvent, type ZoomTransform } from 'd3-zoom';
import type { RefObject } from 'preact';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

import type { Point } from './layout';

/** The minimum and maximum scale. */
export type Scales = [number, number];

export interface Camera {
  /** In pixels. */
  size: Point;
  transform: ZoomTransform;
  zoomBy: (factor: number) => void;
  /** Fits these points into the viewport, within the range of scales. */
  show: (points: Point[], scales?: Scales) => void;
  onKeyDown: (event: KeyboardEvent) => void;
}

const ARROWS: Record<string, Point> = { ArrowLeft: [1, 0], ArrowRight: [-1, 0], ArrowUp: [0, 1], ArrowDown: [0, -1] };
const KEY_STEP_PX = 80;
const OVERVIEW_SCALES: Scales = [0, 1.6];

function transformToFit(points: Point[], [width, height]: Point, [least, greatest]: Scales): ZoomTransform {
  const span = (axis: 0 | 1): Point => {
    const values = points.length > 0 ? points.map((point) => point[axis]) : [0];
    return [Math.min(...values), Math.max(...values)];
  };
  const [left, right] = span(0);
  const [top, bottom] = span(1);
  const margin = Math.min(44, width / 12);
  const fitting = Math.min((width - 3 * margin) / (right - left), (height - 2 * margin) / (bottom - top));
  const scale = Math.max(least, Math.min(fitting, greatest));
  return zoomIdentity
    .translate(width / 2, height / 2)
    .scale(scale)
    .translate(-(left + right) / 2, -(top + bottom) / 2);
}

/** Whether an event should pan or zoom. The wheel and one finger scroll the page, unless the map has the focus. */
function isForMap(event: MouseEvent | TouchEvent): boolean {
  const hasFocus = event.currentTarget === document.activeElement;
  if ('touches' in event) return hasFocus || event.touches.length > 1;
  return event.type === 'wheel' ? hasFocus || event.ctrlKey : event.button === 0;
}

/** Starts with `homePoints` in view. On resize, it keeps the points last passed to `show` in view. */
export function useCamera(element: RefObject<HTMLDivElement | null>, homePoints: Point[]): Camera {
  const [view, setView] = useState({ size: [0, 0] as Point, transform: zoomIdentity });
  const framed = useRef<{ points: Point[]; scales: Scales } | undefined>(undefined);
  const behaviour = useMemo(() => zoom<HTMLDivElement, unknown>().scaleExtent([0.02, 200]).filter(isForMap), []);
  const sizeNow = (): Point => [element.current?.clientWidth ?? 0, element.current?.clientHeight ?? 0];
  const target = (): Parameters<typeof behaviour>[0] => select(element.current as HTMLDivElement);
  const show = (points: Point[], scales = OVERVIEW_SCALES): void => {
    behaviour.transform(target(), transformToFit(points, sizeNow(), scales));
    framed.current = { points, scales };
  };
  useLayoutEffect(() => {
    behaviour.on('zoom', ({ transform }: D3ZoomEvent<HTMLDivElement, unknown>) => {
      framed.current = undefined;
      setView({ size: sizeNow(), transform });
    });
    target().call(behaviour);
    show(homePoints);
    const observer = new ResizeObserver(() =>
      framed.current
        ? show(framed.current.points, framed.current.scales)
        : setView((last) => ({ ...last, size: sizeNow() })),
    );
    observer.observe(element.current as HTMLDivElement);
    return () => observer.disconnect();
  }, []);
  const zoomBy = (factor: number): void => behaviour.scaleBy(target(), factor);
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const arrow = ARROWS[event.key];
    const step = KEY_STEP_PX / view.transform.k;
    if (arrow) behaviour.translateBy(target(), arrow[0] * step, arrow[1] * step);
    else if (event.key === '+' || event.key === '=') zoomBy(1.5);
    else if (event.key === '-') zoomBy(1 / 1.5);
    else if (event.key === '0') show(homePoints);
    else return;
    event.preventDefault();
  };
  return { ...view, zoomBy, show, onKeyDown };
}
