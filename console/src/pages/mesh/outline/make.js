// Makes `outline.json` from Natural Earth's countries at 1:50 million: coasts and borders in a tenth of the bytes.
//   node src/pages/mesh/outline/make.js

import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';

import { geoArea } from 'd3-geo';
import { merge, mesh, transform } from 'topojson-client';

const STEPS_PER_DEGREE = 20;
const TOLERANCE_DEGREES = 0.09;
/** In steradians: about 1,200 square kilometres. */
const SMALLEST_ISLAND = 3e-5;

/** How far a point is from a line. The Arctic has long coasts and few nodes, so distances count less there. */
function distance([x, y], [fromX, fromY], [toX, toY]) {
  const squeeze = Math.cos((y * Math.PI) / 180);
  const pointX = (x - fromX) * squeeze;
  const pointY = y - fromY;
  const lineX = (toX - fromX) * squeeze;
  const lineY = toY - fromY;
  const along = Math.max(0, Math.min(1, (pointX * lineX + pointY * lineY) / (lineX ** 2 + lineY ** 2 || 1)));
  return Math.hypot(pointX - along * lineX, pointY - along * lineY) / (y > 66 ? 3 : 1);
}

/** The algorithm of Douglas and Peucker. */
function simplify(points) {
  const distances = points.map((point) => distance(point, points[0], points.at(-1)));
  const farthest = distances.indexOf(Math.max(...distances));
  if (distances[farthest] < TOLERANCE_DEGREES) return [points[0], points.at(-1)];
  return [...simplify(points.slice(0, farthest + 1)), ...simplify(points.slice(farthest)).slice(1)];
}

/** Google's encoded polyline: each number is the difference from the point before, in groups of five bits. */
function encodePolyline(points) {
  const steps = points.map((point) => point.map((degrees) => Math.round(degrees * STEPS_PER_DEGREE)));
  const differences = steps.flatMap((point, index) => point.map((at, axis) => at - (steps[index - 1]?.[axis] ?? 0)));
  const codes = differences.flatMap((difference) => {
    const groups = [];
    let rest = difference < 0 ? ~(difference << 1) : difference << 1;
    for (; rest >= 32; rest >>= 5) groups.push(32 | (rest & 31));
    return [...groups, rest];
  });
  return String.fromCharCode(...codes.map((code) => code + 63));
}

/** The text of `outline.json`. */
export function outline() {
  const atlas = JSON.parse(readFileSync(createRequire(import.meta.url).resolve('world-atlas/countries-50m.json')));
  const inDegrees = transform(atlas.transform);
  const onGrid = (point) => point.map((degrees) => Math.round(degrees * STEPS_PER_DEGREE) / STEPS_PER_DEGREE);
  const world = { arcs: atlas.arcs.map((arc) => simplify(arc.map((at, index) => inDegrees(at, index))).map(onGrid)) };
  const geometries = atlas.objects.countries.geometries.filter(({ properties }) => properties.name !== 'Antarctica');
  // A ring that covers more than half of the globe is a lake, or an island whose winding order the rounding reversed.
  const isLargeEnough = (ring) => {
    const area = geoArea({ type: 'Polygon', coordinates: [ring] });
    return Math.min(area, 4 * Math.PI - area) > SMALLEST_ISLAND;
  };
  const coasts = merge(world, geometries).coordinates.flat().filter(isLargeEnough);
  const borders = mesh(world, { type: 'GeometryCollection', geometries }, (one, other) => one !== other).coordinates;
  const [coastText, borderText] = [coasts, borders].map((lines) => lines.map(encodePolyline).join(' '));
  return `${JSON.stringify({ stepsPerDegree: STEPS_PER_DEGREE, coasts: coastText, borders: borderText }, null, 2)}\n`;
}

if (process.argv[1] === import.meta.filename) writeFileSync(join(import.meta.dirname, 'outline.json'), outline());
