// Label placement: no label covers a node or another label. One that does not fit is left out, unless it is required.

import type { Point } from './layout';

const MAX_LETTERS = 24;
const SIDES: Point[] = [
  [1, 0],
  [-1, 0],
  [0, -1],
  [0, 1],
  [0.8, -0.8],
  [0.8, 0.8],
  [-0.8, -0.8],
  [-0.8, 0.8],
];

/** The centre, and half of the width and the height. */
type Box = [number, number, number, number];

const ruler = document.createElement('canvas').getContext('2d');

export function truncate(text: string): string {
  const letters = Array.from(text);
  return letters.length > MAX_LETTERS ? `${letters.slice(0, MAX_LETTERS - 1).join('')}…` : text;
}

export function widthOf(text: string, sizePx: number): number {
  if (ruler) ruler.font = `600 ${sizePx}px system-ui, sans-serif`;
  return ruler?.measureText(text).width ?? text.length * sizePx * 0.6;
}

export class LabelPlacer {
  readonly #size: Point;
  readonly #taken: Box[] = [];
  readonly #lines: Point[] = [];
  readonly #nodes: Point[] = [];

  constructor(size: Point) {
    this.#size = size;
  }

  /** Adds a node, which no label may cover. */
  addNode([x, y]: Point, radius: number): void {
    this.#taken.push([x, y, radius, radius]);
    this.#nodes.push([x, y]);
  }

  /** Adds the points of a line, which labels avoid if they can. */
  addLine(points: Point[]): void {
    this.#lines.push(...points);
  }

  /** Reserves the first of these centres at which a label fits. */
  placeAt(centres: Point[], [width, height]: Point): Point | undefined {
    const found = centres.find(([x, y]) => this.#isFree([x, y, width / 2, height / 2]));
    if (found) this.#taken.push([...found, width / 2, height / 2]);
    return found;
  }

  /**
   * Reserves space beside a circle: on the side with the fewest lines, and if possible nearer to it than to any other node.
   * A required label covers something else if no side is free.
   */
  placeBeside([x, y]: Point, radius: number, [width, height]: Point, isRequired = false): Point | undefined {
    const near = this.#lines.filter((point) => Math.abs(point[0] - x) < width + 20 && Math.abs(point[1] - y) < 40);
    const sides = SIDES.map(([right, down]) => {
      const middle: Point = [
        x + right * radius + (Math.sign(right) * width) / 2,
        y + down * radius + (Math.sign(down) * height) / 2,
      ];
      const crossing = near.filter(
        (point) => Math.abs(point[0] - middle[0]) < width / 2 + 2 && Math.abs(point[1] - middle[1]) < height / 2 + 2,
      );
      const gap = (node: Point): number =>
        Math.hypot(
          Math.max(Math.abs(node[0] - middle[0]) - width / 2, 0),
          Math.max(Math.abs(node[1] - middle[1]) - height / 2, 0),
        );
      const isMisleading = this.#nodes.some((node) => gap(node) < gap([x, y]));
      return { middle, penalty: crossing.length + (isMisleading ? 100 : 0) };
    });
    const best = sides.toSorted((one, other) => one.penalty - other.penalty).map(({ middle }) => middle);
    const free = this.placeAt(best, [width, height]);
    if (free || !isRequired) return free;
    const inside = best.find((middle) => this.#isInside([...middle, width / 2, height / 2]));
    if (inside) this.#taken.push([...inside, width / 2, height / 2]);
    return inside;
  }

  #isInside([x, y, halfWidth, halfHeight]: Box): boolean {
    return x >= halfWidth && y >= halfHeight && x + halfWidth <= this.#size[0] && y + halfHeight <= this.#size[1];
  }

  #isFree([x, y, halfWidth, halfHeight]: Box): boolean {
    const isApart = (box: Box): boolean =>
      Math.abs(box[0] - x) >= box[2] + halfWidth || Math.abs(box[1] - y) >= box[3] + halfHeight;
    return this.#isInside([x, y, halfWidth, halfHeight]) && this.#taken.every(isApart);
  }
}
