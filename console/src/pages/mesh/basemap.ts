// The base map: the outline of the land, if any node has coordinates, and the position of each node on it.

import { useMemo } from 'preact/hooks';

import { Mesh } from '../../generated/meshstore/v1/mesh_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { layOut, projectNodes, projectionFor, type Point, type Positions } from './layout';
import { networkOf, type Node } from './network';
import { outlineIn, type Outline } from './outline';
import { fieldsOf } from './routing';
import type { Scene } from './scene';

const MAX_PAGES = 5;

export interface Basemap {
  outline: Outline | undefined;
  positions: Positions;
  /** The nodes without coordinates, whose position on the map has no geographic meaning. */
  unplaced: Set<string>;
}

function pointOf({ longitude, latitude }: { longitude?: unknown; latitude?: unknown }): Point | undefined {
  if (typeof longitude !== 'number' || typeof latitude !== 'number') return undefined;
  return Math.abs(longitude) <= 180 && Math.abs(latitude) <= 90 ? [longitude, latitude] : undefined;
}

/** The coordinates that nodes have saved in their state, keyed by the state's `nodeId`. */
async function fetchStateCoordinates(call: { signal: AbortSignal }): Promise<Positions> {
  const positions: Positions = new Map();
  let cursor = '';
  let pages = 0;
  do {
    pages += 1;
    const page = await client(Mesh).listNodeStates({ page: { limit: 1_000, cursor } }, call);
    for (const { nodeId, stateJson } of page.nodeStates) {
      const point = pointOf(fieldsOf(stateJson));
      if (point) positions.set(nodeId, point);
    }
    cursor = page.nextCursor;
  } while (cursor && pages < MAX_PAGES);
  return positions;
}

function coordinatesOf(
  nodes: Node[],
  stateCoordinates: Positions | undefined,
  addresses: Map<string, string>,
): Positions {
  const positions: Positions = new Map();
  for (const { id, name, region } of nodes) {
    const atAddress = stateCoordinates?.get(addresses.get(name) ?? name);
    const point = pointOf(region ?? {}) ?? stateCoordinates?.get(id) ?? atAddress;
    if (point) positions.set(id, point);
  }
  return positions;
}

/** `undefined` until it is known which nodes have coordinates. Without access to node states, only regions supply them. */
export function useBasemap({ network, now, steps, meshId, addresses }: Scene): Basemap | undefined {
  const nodes = useMemo(() => [...networkOf(now, now, []).nodes, ...network.nodes], [now, network]);
  const needsStates = nodes.some(({ region }) => !pointOf(region ?? {}));
  const stateCoordinates = useRead(async (call) => (needsStates ? fetchStateCoordinates(call) : new Map()), [], {
    everyMs: needsStates ? 10_000 : undefined,
  });
  const isKnown = stateCoordinates.value !== undefined || stateCoordinates.error !== undefined;
  const coordinates = coordinatesOf(isKnown ? nodes : [], stateCoordinates.value, addresses);
  // The projection is chosen once, so that the map does not rotate when a node joins.
  const hasCoordinates = coordinates.size > 0;
  const projection = useMemo(
    () => (hasCoordinates ? projectionFor([...coordinates.values()]) : undefined),
    [hasCoordinates],
  );
  const outline = useMemo(() => projection && outlineIn(projection), [projection]);
  const positions = useMemo(
    () => layOut(isKnown ? steps : [], meshId, projection ? projectNodes(coordinates, projection) : new Map()),
    [isKnown, steps.length, projection, JSON.stringify([...coordinates])],
  );
  if (!isKnown) return undefined;
  const unplaced = new Set(outline ? nodes.map(({ id }) => id).filter((id) => !coordinates.has(id)) : []);
  return { outline, positions, unplaced };
}
