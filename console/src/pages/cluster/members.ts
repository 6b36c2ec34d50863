// Merges what is known of each member: its own status, its metrics, and the leader's view of it.

import type { ListMembersResponse, StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { integerMetric } from '../../shell/metrics';
import type { Probe } from './probes';

/** `indirect`: the browser has never reached the node, but the leader does. */
export type Health = 'asking' | 'ready' | 'unready' | 'indirect' | 'silent';

export interface Disk {
  freeBytes: bigint;
  neededBytes: bigint;
  short: boolean;
  full: boolean;
}

export interface Member extends Probe {
  id: string;
  health: Health;
  address?: string;
  isVoter: boolean;
  role?: string;
  version?: string;
  log: Record<'last' | 'committed' | 'applied' | 'flushed', bigint | undefined>;
  /** The number of entries in the leader's log that are not known to be on this member's disk. */
  lag?: bigint;
  disk?: Disk;
  memoryBytes?: bigint;
}

/** The response to `ListMembers`. Neither field is set while the first call is under way. */
export interface MemberListRead {
  value?: ListMembersResponse;
  error?: unknown;
}

export interface Overview {
  members: Member[];
  /** The status of the most up-to-date node; see `rank`. */
  bestStatus?: StatusResponse;
}

export function overview(probes: ReadonlyMap<string, Probe>, memberList: MemberListRead, knownIds: string[]): Overview {
  const list = memberList.error ? undefined : memberList.value;
  const byRank = [...probes.values()].toSorted((one, other) => rank(other) - rank(one));
  const bestStatus = byRank.find(({ status }) => status)?.status;
  const leader = byRank.find(
    ({ readiness, metrics }) => readiness === 'ready' && integerMetric(metrics, 'is_leader') === 1n,
  );
  const membership = bestStatus?.members ?? [];
  const ids = membership.length > 0 ? membership.map(({ nodeId }) => String(nodeId)) : knownIds;
  const members = ids.map((id): Member => {
    const probe = probes.get(id) ?? {};
    const { status, metrics } = probe;
    const record = membership.find(({ nodeId }) => String(nodeId) === id);
    const leaderView = list?.members.find(({ member }) => String(member?.nodeId) === id);
    const isVoter = record?.voter ?? true;
    const isLeader = metrics ? integerMetric(metrics, 'is_leader') === 1n : leaderView?.member?.leader;
    const role =
      status?.role ?? (isLeader === undefined ? undefined : isLeader ? 'leader' : isVoter ? 'follower' : 'learner');
    // A partitioned leader does not know that a new leader was elected.
    const isDeposed = role === 'leader' && leader !== undefined && rank(leader) > rank(probe);
    return {
      ...probe,
      id,
      isVoter,
      health: health(probe, leaderView && !leaderView.unreachable, Boolean(memberList.value ?? memberList.error)),
      address: record?.clientAddress,
      role: isDeposed ? 'former leader' : role,
      version: status?.version ?? (leaderView?.version || undefined),
      log: {
        last: integerMetric(metrics, 'log_last_index') ?? status?.lastLogIndex ?? leaderView?.member?.matchedIndex,
        committed: integerMetric(metrics, 'log_committed_index') ?? status?.committedIndex,
        applied: integerMetric(metrics, 'log_applied_index') ?? status?.appliedIndex,
        flushed: integerMetric(metrics, 'flushed_index') ?? status?.flushedIndex,
      },
      // Use the lag that the leader reports. The nodes are polled at slightly different times, so their log positions
      // cannot be subtracted.
      lag: integerMetric(leader?.metrics, `member_lag_entries{member="${id}"}`) ?? leaderView?.lag,
      disk: status?.disk ?? diskOf(probe) ?? leaderView?.member?.disk,
      memoryBytes: integerMetric(metrics, 'memory_bytes'),
    };
  });
  return { members, bestStatus };
}

/** Ranks nodes by how up to date they are: first by whether they respond, then by term, then by leadership. */
function rank({ readiness, status, metrics }: Probe): number {
  const term = Number(status?.term ?? integerMetric(metrics, 'term') ?? 0);
  const isLeader = status ? status.role === 'leader' : integerMetric(metrics, 'is_leader') === 1n;
  return readiness === 'silent' ? -1 : 2 * term + Number(isLeader);
}

function health(
  { readiness, lastSeenAtMs }: Probe,
  leaderReachesIt: boolean | undefined,
  leaderWasAsked: boolean,
): Health {
  if (readiness === 'ready' || readiness === 'unready') return readiness;
  if (lastSeenAtMs) return 'silent';
  // A node that the browser has never reached may be behind a firewall, or have no HTTP address.
  if (leaderReachesIt) return 'indirect';
  return leaderWasAsked ? 'silent' : 'asking';
}

function diskOf({ metrics }: Probe): Disk | undefined {
  const freeBytes = integerMetric(metrics, 'disk_free_bytes');
  const neededBytes = integerMetric(metrics, 'disk_needed_bytes');
  const alarm = integerMetric(metrics, 'disk_alarm') ?? 0n;
  if (freeBytes === undefined || neededBytes === undefined) return undefined;
  return { freeBytes, neededBytes, short: alarm > 0n, full: alarm > 1n };
}
