// The topology history, which is stored in full. Replaying it yields a mesh at any revision, including the current one.

import { useRef } from 'preact/hooks';

import { duration } from '../../format';
import {
  Topology,
  type HistoryEntry,
  type MeshInfo,
  type NodeInfo,
  type RegionInfo,
  type RouteInfo,
  type TopologyItem,
} from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';

const EVERY_MS = 1_000;

/** One change, with all its edits. */
export type Step = HistoryEntry;

/** Items by their ids. */
export interface State {
  meshes: Map<string, MeshInfo>;
  nodes: Map<string, NodeInfo>;
  routes: Map<string, RouteInfo>;
  regions: Map<string, RegionInfo>;
  /** The revision that last changed the join key, by the id of the mesh. The key itself is never sent. */
  joinKeyRevisions: Map<string, bigint>;
}

/** All changes, oldest first. Later polls fetch only newer changes, and return the same array if there are none. */
export function useHistory(): Read<Step[]> {
  const known = useRef<Step[]>([]);
  const fetcher = async (call: { signal: AbortSignal }): Promise<Step[]> => {
    const before = known.current;
    const added: Step[] = [];
    let cursor = '';
    do {
      const request = { sinceRevision: before.at(-1)?.revision, page: { limit: 1_000, cursor } };
      const page = await client(Topology).history(request, call);
      for (const entry of page.entries) {
        const last = added.at(-1);
        if (last?.revision === entry.revision) last.edits.push(...entry.edits);
        else added.push(entry);
      }
      cursor = page.nextCursor;
    } while (cursor);
    if (added.length > 0) known.current = [...before, ...added];
    return known.current;
  };
  return useRead(fetcher, [], { everyMs: EVERY_MS });
}

function applyEdit({ meshes, nodes, routes, regions }: State, { item }: TopologyItem, exists: boolean): void {
  const keep = <T>(items: Map<string, T>, id: string, value: T): unknown =>
    exists ? items.set(id, value) : items.delete(id);
  if (item.case === 'mesh') keep(meshes, item.value.meshId, item.value);
  if (item.case === 'node') keep(nodes, item.value.nodeId, item.value);
  if (item.case === 'route') keep(routes, item.value.routeId, item.value);
  if (item.case === 'region') keep(regions, item.value.regionId, item.value);
}

/** All meshes at a revision, or at present if it is omitted. */
export function stateAt(history: Step[], revision?: bigint): State {
  const state: State = {
    meshes: new Map(),
    nodes: new Map(),
    routes: new Map(),
    regions: new Map(),
    joinKeyRevisions: new Map(),
  };
  for (const step of history) {
    if (revision !== undefined && step.revision > revision) break;
    for (const { before, after, joinKeyChanged } of step.edits) {
      const item = after ?? before;
      if (item) applyEdit(state, item, after !== undefined);
      if (joinKeyChanged && item?.item.case === 'mesh')
        state.joinKeyRevisions.set(item.item.value.meshId, step.revision);
    }
  }
  return state;
}

/** The items of these changes, as they were before and after each. */
export function itemsIn(steps: Step[]): TopologyItem['item'][] {
  const edits = steps.flatMap((step) => step.edits);
  return edits.flatMap(({ before, after }) => [before?.item ?? [], after?.item ?? []].flat());
}

/** The ids of the regions that the nodes of a mesh have ever been in. */
export function regionsEverOf(steps: Step[], meshId: string): Set<string> {
  const nodes = itemsIn(steps).flatMap((item) => (item.case === 'node' ? [item.value] : []));
  return new Set(nodes.filter((node) => node.meshId === meshId).map((node) => node.regionId));
}

/** One mesh, its nodes, their routes and their regions, or else the regions with the given ids. */
export function restrictToMesh(state: State, meshId: string, regions?: Set<string>): State {
  const only = <T>(items: Map<string, T>, keep: (item: T) => boolean): Map<string, T> =>
    new Map([...items].filter(([, item]) => keep(item)));
  const nodes = only(state.nodes, (node) => node.meshId === meshId);
  const regionIds = regions ?? new Set([...nodes.values()].map((node) => node.regionId));
  return {
    meshes: only(state.meshes, (mesh) => mesh.meshId === meshId),
    nodes,
    routes: only(state.routes, (route) => nodes.has(route.sourceNodeId)),
    regions: only(state.regions, (region) => regionIds.has(region.regionId)),
    joinKeyRevisions: state.joinKeyRevisions,
  };
}

/** The changes that concern a mesh, with their confirmations. */
export function stepsOf(history: Step[], meshId: string): Step[] {
  const ids = new Set([meshId]);
  const steps: Step[] = [];
  for (const step of history) {
    const items = itemsIn([step]);
    for (const item of items) {
      if (item.case === 'node' && item.value.meshId === meshId) ids.add(item.value.nodeId).add(item.value.regionId);
    }
    const concerns = items.some((item) => {
      if (item.case === 'route') return ids.has(item.value.sourceNodeId);
      if (item.case === 'region') return ids.has(item.value.regionId);
      return item.value?.meshId === meshId;
    });
    const { cause } = step;
    const confirms = cause.case === 'confirmOf' && steps.some(({ revision }) => revision === cause.value);
    if (concerns || confirms) steps.push(step);
  }
  return steps;
}

/** The changes that wait to be confirmed, the oldest first. Each mesh can have one. */
export function pendingStepsOf(history: Step[]): Step[] {
  let pending: Step[] = [];
  for (const step of history) {
    const { cause } = step;
    if (cause.case === 'applyToConfirmMs') pending.push(step);
    if (cause.case === 'rollbackTo') {
      const restored = new Set(meshesOf(history, step).map(({ meshId }) => meshId));
      const isElsewhere = (each: Step): boolean => meshesOf(history, each).every(({ meshId }) => !restored.has(meshId));
      pending = restored.size === 0 ? [] : pending.filter(isElsewhere);
    }
    if (cause.case === 'confirmOf') pending = pending.filter(({ revision }) => revision !== cause.value);
    if (cause.case === 'unconfirmedTo') {
      const undone = history.find(({ revision }) => revision > cause.value);
      pending = pending.filter((each) => each !== undone);
    }
  }
  return pending;
}

/** The meshes that a change concerns, as they are after it. */
export function meshesOf(history: Step[], step: Step): MeshInfo[] {
  const meshes = [...stateAt(history, step.revision).meshes.values()];
  return meshes.filter(({ meshId }) => stepsOf(history, meshId).includes(step));
}

/** The names of what each change has touched. A route has the names that its nodes had at the time. */
export function touchedNamesOf(steps: Step[]): Map<Step, string> {
  const nodeNames = new Map<string, string>();
  const namesOf = (item: TopologyItem['item']): (string | undefined)[] => {
    if (item.case === 'route') return [nodeNames.get(item.value.sourceNodeId), nodeNames.get(item.value.targetNodeId)];
    if (item.case === 'node') return [item.value.nodeName];
    return [item.case === 'region' ? item.value.regionName : item.value?.meshName];
  };
  const touched = new Map<Step, string>();
  for (const step of steps) {
    const items = itemsIn([step]);
    for (const item of items) if (item.case === 'node') nodeNames.set(item.value.nodeId, item.value.nodeName);
    touched.set(step, [...new Set(items.flatMap(namesOf))].join(' '));
  }
  return touched;
}

/** What kind of change it was, in words. */
export function causeOf({ cause }: Step): string {
  switch (cause.case) {
    case 'apply':
      return 'applied a file';
    case 'applyToConfirmMs':
      return `applied a file, to be confirmed within ${duration(cause.value)}`;
    case 'confirmOf':
      return `confirmed revision ${cause.value}`;
    case 'rollbackTo':
      return `went back to revision ${cause.value}`;
    case 'unconfirmedTo':
      return `took back the unconfirmed change after revision ${cause.value}`;
    default:
      return 'edited the mesh';
  }
}
