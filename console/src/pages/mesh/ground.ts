// The ground of the map: the land, if any node has coordinates, and the place of each node on it.

import { useMemo } from 'preact/hooks';

import { Mesh } from '../../generated/meshstore/v1/mesh_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { laidOut, projected, projectionFor, type Places, type Point } from './layout';
import { networkOf, type Node } from './network';
import { outlineIn, type Outline } from './outline';
import { fieldsOf } from './routing';
import type { Scene } from './scene';

const MOST_PAGES = 5;

export interface Ground {
  outline: Outline | undefined;
  places: Places;
  /** The nodes whose place on the land means nothing. */
  unplaced: Set<string>;
}

function pointOf({ longitude, latitude }: { longitude?: unknown; latitude?: unknown }): Point | undefined {
  if (typeof longitude !== 'number' || typeof latitude !== 'number') return undefined;
  return Math.abs(longitude) <= 180 && Math.abs(latitude) <= 90 ? [longitude, latitude] : undefined;
}

/** The coordinates that nodes have saved in their state, by its key. */
async function statedPlaces(call: { signal: AbortSignal }): Promise<Places> {
  const places: Places = new Map();
  let [cursor, pages] = ['', 0];
  do {
    const page = await client(Mesh).listNodeStates({ page: { limit: 1_000, cursor } }, call);
    for (const { nodeId, stateJson } of page.nodeStates) {
      const point = pointOf(fieldsOf(stateJson));
      if (point) places.set(nodeId, point);
    }
    cursor = page.nextCursor;
  } while (cursor && ++pages < MOST_PAGES);
  return places;
}

function coordinatesOf(nodes: Node[], stated: Places | undefined): Places {
  const places: Places = new Map();
  for (const { id, name, region } of nodes) {
    const point = pointOf(region ?? {}) ?? stated?.get(id) ?? stated?.get(name);
    if (point) places.set(id, point);
  }
  return places;
}

/** `undefined` until it is known which nodes have coordinates. Who may not read node states gets those of the regions only. */
export function useGround({ network, now, steps, meshId }: Scene): Ground | undefined {
  const nodes = useMemo(() => [...networkOf(now, now, []).nodes, ...network.nodes], [now, network]);
  const needsStates = nodes.some(({ region }) => !pointOf(region ?? {}));
  const stated = useRead(async (call) => (needsStates ? statedPlaces(call) : new Map()), [], {
    everyMs: needsStates ? 10_000 : undefined,
  });
  const isKnown = stated.value !== undefined || stated.error !== undefined;
  const coordinates = coordinatesOf(isKnown ? nodes : [], stated.value);
  // The projection is chosen once, so that the land does not turn when a node joins.
  const [projection, outline] = useMemo(() => {
    const chosen = coordinates.size > 0 ? projectionFor([...coordinates.values()]) : undefined;
    return [chosen, chosen && outlineIn(chosen)] as const;
  }, [coordinates.size > 0]);
  const places = useMemo(
    () => laidOut(isKnown ? steps : [], meshId, projection ? projected(coordinates, projection) : new Map()),
    [isKnown, steps.length, projection, JSON.stringify([...coordinates])],
  );
  if (!isKnown) return undefined;
  const unplaced = new Set(outline ? nodes.map(({ id }) => id).filter((id) => !coordinates.has(id)) : []);
  return { outline, places, unplaced };
}
