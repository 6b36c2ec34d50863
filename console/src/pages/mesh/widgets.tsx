// Badges and links that both the panel and the tables show.

import type { JSX } from 'preact';

import { Badge } from '../../components/Notice';
import { count } from '../../format';
import { statusWord, toneOf, type Link, type Node } from './network';
import type { Loads } from './routing';
import { selectionHref, type AppliedReport } from './scene';

export function Status({ status }: { status: string }): JSX.Element {
  return <Badge tone={toneOf(status)}>{statusWord(status)}</Badge>;
}

export function AppliedBadge({ report }: { report: AppliedReport | undefined }): JSX.Element {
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
