// One picture of each member, from what it says itself, from its metrics, and from what the leader says about it.

import type { ListMembersResponse, StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { whole } from './metrics';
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
  /** Entries of the leader's log that are not known to be on this member's disk. */
  lag?: bigint;
  disk?: Disk;
  memoryBytes?: bigint;
}

/** The answer to `ListMembers`. Neither field is set while the first call is under way. */
export interface Listed {
  value?: ListMembersResponse;
  error?: unknown;
}

export interface Overview {
  members: Member[];
  /** The status of the node that knows most. */
  best?: StatusResponse;
}

export function overview(probes: ReadonlyMap<string, Probe>, listed: Listed, knownIds: string[]): Overview {
  const list = listed.error ? undefined : listed.value;
  const ranked = [...probes.values()].toSorted((one, other) => rank(other) - rank(one));
  const best = ranked.find(({ status }) => status)?.status;
  const leader = ranked.find(({ pulse, metrics }) => pulse === 'ready' && whole(metrics, 'is_leader') === 1n);
  const recorded = best?.members ?? [];
  const ids = recorded.length > 0 ? recorded.map(({ nodeId }) => String(nodeId)) : knownIds;
  const members = ids.map((id): Member => {
    const probe = probes.get(id) ?? {};
    const { status, metrics } = probe;
    const record = recorded.find(({ nodeId }) => String(nodeId) === id);
    const told = list?.members.find(({ member }) => String(member?.nodeId) === id);
    const isVoter = record?.voter ?? true;
    const leads = metrics ? whole(metrics, 'is_leader') === 1n : told?.member?.leader;
    return {
      ...probe,
      id,
      isVoter,
      health: health(probe, told && !told.unreachable, Boolean(listed.value ?? listed.error)),
      address: record?.clientAddress,
      role: status?.role ?? (leads === undefined ? undefined : leads ? 'leader' : isVoter ? 'follower' : 'learner'),
      version: status?.version ?? (told?.version || undefined),
      log: {
        last: whole(metrics, 'log_last_index') ?? status?.lastLogIndex ?? told?.member?.matchedIndex,
        committed: whole(metrics, 'log_committed_index') ?? status?.committedIndex,
        applied: whole(metrics, 'log_applied_index') ?? status?.appliedIndex,
        flushed: whole(metrics, 'flushed_index') ?? status?.flushedIndex,
      },
      // The nodes answer at slightly different moments, so the difference of their positions would be no lag.
      lag: whole(leader?.metrics, `member_lag_entries{member="${id}"}`) ?? told?.lag,
      disk: status?.disk ?? diskOf(probe) ?? told?.member?.disk,
      memoryBytes: whole(metrics, 'memory_bytes'),
    };
  });
  return { members, best };
}

/** Higher for a node that knows more: it answers, it is in a later term, it leads. */
function rank({ pulse, status, metrics }: Probe): number {
  const term = Number(status?.term ?? whole(metrics, 'term') ?? 0);
  const leads = status ? status.role === 'leader' : whole(metrics, 'is_leader') === 1n;
  return pulse === 'silent' ? -1 : 2 * term + Number(leads);
}

function health({ pulse, heardAtMs }: Probe, leaderReachesIt: boolean | undefined, leaderWasAsked: boolean): Health {
  if (pulse === 'ready' || pulse === 'unready') return pulse;
  if (heardAtMs) return 'silent';
  // A node that was never heard may be behind a firewall, or have no HTTP address.
  if (leaderReachesIt) return 'indirect';
  return leaderWasAsked ? 'silent' : 'asking';
}

function diskOf({ metrics }: Probe): Disk | undefined {
  const [freeBytes, neededBytes, alarm = 0n] = ['free_bytes', 'needed_bytes', 'alarm'].map((name) => {
    return whole(metrics, `disk_${name}`);
  });
  if (freeBytes === undefined || neededBytes === undefined) return undefined;
  return { freeBytes, neededBytes, short: alarm > 0n, full: alarm > 1n };
}
