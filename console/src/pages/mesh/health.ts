// What the store knows about a mesh beyond its graph: its health, and each node's address, absence, backlog and services.

import {
  NodeHealth_State,
  Presence,
  ShowMeshHealthResponse_Health,
  type NodeHealth,
  type ServiceHealth,
  type ServiceInfo,
} from '../../generated/meshstore/v1/presence_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import type { State, Step } from './history';
import type { Node } from './network';

/** Watches do not report backlogs, so health is polled. The response grows with the mesh, and so does the interval. */
const MIN_INTERVAL_MS = 2_000;
const INTERVAL_PER_NODE_MS = 5;

export type Health = 'idle' | 'down' | 'split' | 'degraded' | 'healthy';

const HEALTHS: Partial<Record<ShowMeshHealthResponse_Health, Health>> = {
  [ShowMeshHealthResponse_Health.IDLE]: 'idle',
  [ShowMeshHealthResponse_Health.DOWN]: 'down',
  [ShowMeshHealthResponse_Health.SPLIT]: 'split',
  [ShowMeshHealthResponse_Health.DEGRADED]: 'degraded',
  [ShowMeshHealthResponse_Health.HEALTHY]: 'healthy',
};

/** `gone`: the reason is unknown, or not known yet. */
export type AbsenceReason = 'failed' | 'left' | 'never-joined' | 'gone';

const ABSENCE_REASONS: Partial<Record<NodeHealth_State, AbsenceReason>> = {
  [NodeHealth_State.FAILED]: 'failed',
  [NodeHealth_State.LEFT]: 'left',
  [NodeHealth_State.NEVER_JOINED]: 'never-joined',
};

export interface MeshHealth {
  /** `undefined` if the node reports a health state that this release does not know. */
  summary: Health | undefined;
  partitions: number;
  /** Keyed by node id. */
  nodes: Map<string, NodeHealth>;
  /** Those that are advertised or have mail, in order of their names. */
  services: ServiceHealth[];
}

export interface Absence {
  reason: AbsenceReason;
  /** 0: not known. */
  sinceMs: bigint;
}

/** The messages of one or more mailboxes. Each is counted once. */
export interface Backlog {
  waiting: number;
  parked: number;
  dead: number;
}

export interface ServiceInstance {
  node: Node;
  service: ServiceInfo;
}

interface HealthQuery {
  meshId: string | undefined;
  nodeCount: number;
  history: Step[] | undefined;
  /** A past revision needs only the node addresses, so health is not polled then. */
  isPast: boolean;
}

export function useHealth({ meshId, nodeCount, history, isPast }: HealthQuery): Read<MeshHealth | undefined> {
  const fetcher = async (call: { signal: AbortSignal }): Promise<MeshHealth | undefined> => {
    if (!meshId) return undefined;
    const { health, partitions, nodes, services } = await client(Presence).showHealth({ meshId }, call);
    return { summary: HEALTHS[health], partitions, nodes: new Map(nodes.map((node) => [node.nodeId, node])), services };
  };
  const everyMs = isPast ? undefined : Math.max(MIN_INTERVAL_MS, INTERVAL_PER_NODE_MS * nodeCount);
  return useRead(fetcher, [meshId], { everyMs, reloadOn: history });
}

/**
 * Maps the names of the nodes in `now` to their addresses. An address identifies a node's mailbox, state and presence.
 * Without `health`, an address is known only if no other mesh has ever had a node with that name, in which case it
 * equals the name.
 */
export function addressesOf(health: MeshHealth | undefined, now: State, history: Step[]): Map<string, string> {
  if (health) return new Map([...health.nodes.values()].map(({ nodeName, address }) => [nodeName, address]));
  const addresses = new Map([...now.nodes.values()].map(({ nodeName }) => [nodeName, nodeName]));
  for (const { after } of history.flatMap(({ edits }) => edits)) {
    const node = after?.item.case === 'node' ? after.item.value : undefined;
    if (node && !now.meshes.has(node.meshId)) addresses.delete(node.nodeName);
  }
  return addresses;
}

/** Why a node is absent, given that the graph shows it as absent. `health` is polled, so it may lag the graph. */
export function absenceOf(node: Node, health: MeshHealth | undefined): Absence {
  const known = health?.nodes.get(node.id);
  const reason = known && ABSENCE_REASONS[known.state];
  return reason ? { reason, sinceMs: known.sinceMs } : { reason: 'gone', sinceMs: 0n };
}

/** The total backlog of these nodes, counting only the mailboxes that the user may read. */
export function backlogOf(nodes: Node[], health: MeshHealth | undefined): Backlog {
  return backlogOfMailboxes(nodes.flatMap(({ id }) => health?.nodes.get(id) ?? []));
}

export function backlogOfMailboxes(owners: (NodeHealth | ServiceHealth)[]): Backlog {
  const sum = { waiting: 0, parked: 0, dead: 0 };
  for (const { backlog } of owners) {
    if (!backlog) continue;
    sum.waiting += Number(backlog.messages - backlog.parked);
    sum.parked += Number(backlog.parked);
    sum.dead += Number(backlog.deadLetters);
  }
  return sum;
}

/** The kinds of messages that occur in a backlog. */
export function kindsIn(backlog: Backlog): (keyof Backlog)[] {
  return (['waiting', 'parked', 'dead'] as const).filter((kind) => backlog[kind] > 0);
}

export function sizeOf({ waiting, parked, dead }: Backlog): number {
  return waiting + parked + dead;
}

/** Whether the user may not read the node's mailbox. */
export function isBacklogHidden({ id }: Node, health: MeshHealth | undefined): boolean {
  const known = health?.nodes.get(id);
  return known !== undefined && known.backlog === undefined;
}
