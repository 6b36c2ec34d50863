// Badges and links that both the panel and the tables show.

import type { JSX } from 'preact';

import { Badge, type Tone } from '../../components/Notice';
import { count, time } from '../../format';
import type { LinkReport, ServiceHealth } from '../../generated/meshstore/v1/presence_pb';
import type { Read } from '../../shell/read';
import {
  kindsIn,
  type AbsenceReason,
  type Backlog,
  type Health,
  type MeshHealth,
  type ServiceInstance,
} from './health';
import { decimal, statusWord, toneOf, type Link, type Node } from './network';
import { isDamped, isDrained, observedAbsence, type LinkState, type Live } from './presence';
import type { Loads } from './routing';
import { selectionHref, type AppliedReport, type Scene } from './scene';

/** The maximum number of items of one kind that the panel lists. */
export const MAX_LISTED = 50;

export const LINK_STATE_LABELS: Record<LinkState, string> = {
  up: 'up',
  down: 'reported down',
  damped: 'damped',
  unreported: 'not reported',
  gone: 'an end is not present',
};

export const ABSENCE_LABELS: Record<AbsenceReason, string> = {
  failed: 'failed',
  left: 'left',
  'never-joined': 'never joined',
  gone: 'not present',
};

export const LINK_STATE_TONES: Record<LinkState, Tone> = {
  up: 'good',
  down: 'bad',
  damped: 'warning',
  unreported: 'plain',
  gone: 'plain',
};
const HEALTH_TONES: Record<Health, Tone> = {
  healthy: 'good',
  degraded: 'warning',
  split: 'bad',
  down: 'bad',
  idle: 'plain',
};
const BACKLOG_TONES: Record<keyof Backlog, Tone> = { waiting: 'plain', parked: 'warning', dead: 'bad' };

/** After a failed read the last health may be wrong, so it is not shown. */
export function HealthBadge({ health: { value, error } }: { health: Read<MeshHealth | undefined> }): JSX.Element {
  const summary = error ? undefined : value?.summary;
  return (
    <span class="mesh-health" role="status" aria-label="Observed health">
      {summary ? (
        <Badge tone={HEALTH_TONES[summary]}>{summary}</Badge>
      ) : (
        (value ?? error) && <Badge>health unknown</Badge>
      )}
    </span>
  );
}

/** Describes a node's presence. Only meaningful for a mesh that uses presence. */
export function presenceWords(node: Node, live: Live): string {
  const absence = observedAbsence(node, live);
  const words = absence ? ABSENCE_LABELS[absence.reason] : 'present';
  return isDrained(node) ? `${words}, drained` : words;
}

/** Since when the node is present or absent; empty if that is not known. */
export function sinceOf(node: Node, live: Live): string {
  const sinceMs = (observedAbsence(node, live) ?? live.observed?.presences.get(node.id))?.sinceMs;
  return sinceMs ? time(sinceMs) : '';
}

export function PresenceBadge({ node, live }: { node: Node; live: Live }): JSX.Element {
  const absence = observedAbsence(node, live);
  const absentTone = absence?.reason === 'failed' ? 'bad' : 'plain';
  const presentTone = isDrained(node) ? 'warning' : 'good';
  return <Badge tone={absence ? absentTone : presentTone}>{presenceWords(node, live)}</Badge>;
}

export function LinkStateBadge({ state }: { state: LinkState }): JSX.Element {
  return <Badge tone={LINK_STATE_TONES[state]}>{LINK_STATE_LABELS[state]}</Badge>;
}

export function LinkReportBadge({
  node,
  report,
  scene,
}: {
  node: Node;
  report: LinkReport;
  scene: Scene;
}): JSX.Element {
  const { peer, up, latencyUs, loss } = report;
  // An engine that does not measure its links goes on reporting them as up.
  const peerNode = scene.network.nodes.find(({ name }) => name === peer);
  if (up && peerNode && observedAbsence(peerNode, scene)) return <Badge>peer is absent</Badge>;
  if (isDamped(node, peer, scene.observed)) return <LinkStateBadge state="damped" />;
  const parts = [
    up ? 'up' : 'down',
    latencyUs !== undefined && `${decimal(latencyUs / 1_000)} ms`,
    loss > 0 && `${decimal(Number((100 * loss).toPrecision(2)))} % loss`,
  ];
  return <Badge tone={up ? 'good' : 'bad'}>{parts.filter(Boolean).join(', ')}</Badge>;
}

/** `12 waiting, 3 dead`, as `meshstore mesh status` prints it. */
export function backlogWords(backlog: Backlog): string {
  return kindsIn(backlog)
    .map((kind) => `${count(backlog[kind])} ${kind}`)
    .join(', ');
}

export function BacklogBadges({ backlog }: { backlog: Backlog }): JSX.Element {
  return (
    <span class="mesh-badges">
      {kindsIn(backlog).map((kind) => (
        <Badge key={kind} tone={BACKLOG_TONES[kind]}>
          {count(backlog[kind])} {kind}
        </Badge>
      ))}
    </span>
  );
}

export function ReadyBadge({ service: { instances, ready, degraded } }: { service: ServiceHealth }): JSX.Element {
  if (instances === 0) return <Badge tone="bad">no instance</Badge>;
  return (
    <Badge tone={ready === 0 ? 'bad' : ready < instances || degraded > 0 ? 'warning' : 'good'}>
      {count(ready)} of {count(instances)} ready{degraded > 0 && `, ${count(degraded)} degraded`}
    </Badge>
  );
}

export function ServiceBadge({ instance: { node, service } }: { instance: ServiceInstance }): JSX.Element {
  if (service.problem) return <Badge tone={service.ready ? 'warning' : 'bad'}>degraded</Badge>;
  if (!service.ready) return <Badge tone="warning">not ready</Badge>;
  return isDrained(node) ? <Badge tone="warning">drained</Badge> : <Badge tone="good">ready</Badge>;
}

/** A configured status never gets a tick, since nothing has checked it. */
export function Status({ status }: { status: string }): JSX.Element {
  const tone = toneOf(status);
  return <Badge tone={tone === 'good' ? 'plain' : tone}>{statusWord(status)}</Badge>;
}

export function AppliedBadge({ report }: { report: AppliedReport | undefined }): JSX.Element {
  if (report?.failure) return <Badge tone="bad">could not apply {String(report.failure.revision)}</Badge>;
  if (!report || report.syncState === 'silent') return <span class="quiet">no report</span>;
  const isCurrent = report.syncState === 'current';
  return (
    <Badge tone={isCurrent ? 'good' : 'warning'}>
      {isCurrent ? 'up to date' : 'behind'}, at {String(report.revision)}
    </Badge>
  );
}

export function NodeLink({ node }: { node: Node }): JSX.Element {
  return <a href={selectionHref({ node: node.name })}>{node.name}</a>;
}

export function RouteLink({ link }: { link: Link }): JSX.Element {
  return <a href={selectionHref({ route: link.id })}>{link.name}</a>;
}

/** Links to the first `limit` nodes, and says how many more there are. */
export function NodeLinks({ nodes, limit }: { nodes: Node[]; limit: number }): JSX.Element {
  return (
    <span class="mesh-names">
      {nodes.slice(0, limit).map((node) => (
        <NodeLink key={node.id} node={node} />
      ))}
      {nodes.length > limit && <span class="quiet">and {count(nodes.length - limit)} more</span>}
    </span>
  );
}

export function Load({ link, loads }: { link: Link; loads: Loads }): JSX.Element {
  const load = loads.byLink.get(link.id) ?? 0;
  return (
    <span class="mesh-load" style={{ '--load': (load / loads.max).toFixed(3) }}>
      {count(load)}
    </span>
  );
}
