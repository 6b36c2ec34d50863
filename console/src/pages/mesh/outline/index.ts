// The land under the map, as paths for a projection. `make.js` writes the data.

import { geoGraticule10, geoPath, type GeoProjection } from 'd3-geo';

import outline from './outline.json';

export interface Outline {
  coasts: string;
  borders: string;
  graticule: string;
}

/** Decodes an encoded polyline to degrees; `make.js` describes the format. */
function decodePolyline(line: string): number[][] {
  const numbers: number[] = [];
  let bits = 0;
  let shift = 0;
  for (const letter of line) {
    const group = letter.charCodeAt(0) - 63;
    bits |= (group & 31) << shift;
    shift += 5;
    if (group >= 32) continue;
    numbers.push((numbers.at(-2) ?? 0) + (bits & 1 ? ~(bits >> 1) : bits >> 1));
    bits = 0;
    shift = 0;
  }
  const degrees = numbers.map((steps) => steps / outline.stepsPerDegree);
  return Array.from({ length: degrees.length / 2 }, (_, index) => degrees.slice(2 * index, 2 * index + 2));
}

export function outlineIn(projection: GeoProjection): Outline {
  const path = geoPath(projection).digits(1);
  return {
    coasts: path({ type: 'Polygon', coordinates: outline.coasts.split(' ').map(decodePolyline) }) ?? '',
    borders: path({ type: 'MultiLineString', coordinates: outline.borders.split(' ').map(decodePolyline) }) ?? '',
    graticule: path(geoGraticule10()) ?? '',
  };
}
