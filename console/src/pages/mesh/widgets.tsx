// Badges and links that both the panel and the tables show.

import type { JSX } from 'preact';

import { Badge } from '../../components/Notice';
import { count } from '../../format';
import type { LinkReport } from '../../generated/meshstore/v1/presence_pb';
import { decimal, statusWord, toneOf, type Link, type Node } from './network';
import { isDrained, type LinkState, type Observed } from './presence';
import type { Loads } from './routing';
import { selectionHref, type AppliedReport } from './scene';

/** The panel lists no more items of a kind than these. */
export const MAX_LISTED = 50;

export const LINK_STATE_LABELS: Record<LinkState, string> = {
  up: 'up',
  down: 'reported down',
  unreported: 'not reported',
  gone: 'an end is not present',
};

export function presenceWords(node: Node, { presences }: Observed): string {
  if (!presences.has(node.id)) return 'not present';
  return isDrained(node) ? 'present, drained' : 'present';
}

export function PresenceBadge({ node, observed }: { node: Node; observed: Observed }): JSX.Element {
  const tone = observed.presences.has(node.id) ? (isDrained(node) ? 'warning' : 'good') : 'plain';
  return <Badge tone={tone}>{presenceWords(node, observed)}</Badge>;
}

export function LinkStateBadge({ state }: { state: LinkState }): JSX.Element {
  return <Badge tone={state === 'up' ? 'good' : state === 'down' ? 'bad' : 'plain'}>{LINK_STATE_LABELS[state]}</Badge>;
}

export function LinkReportBadge({ report: { up, latencyUs, loss } }: { report: LinkReport }): JSX.Element {
  const parts = [
    up ? 'up' : 'down',
    latencyUs !== undefined && `${decimal(latencyUs / 1_000)} ms`,
    loss > 0 && `${decimal(Number((100 * loss).toPrecision(2)))} % loss`,
  ];
  return <Badge tone={up ? 'good' : 'bad'}>{parts.filter(Boolean).join(', ')}</Badge>;
}

export function Status({ status }: { status: string }): JSX.Element {
  return <Badge tone={toneOf(status)}>{statusWord(status)}</Badge>;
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

/** The first of these nodes, and how many more there are. */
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
