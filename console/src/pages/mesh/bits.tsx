// Small things that the panel and the tables both show.

import type { JSX } from 'preact';

import { count } from '../../parts/format';
import { Badge } from '../../parts/Notice';
import { statusWord, toneOf, type Link, type Node } from './network';
import type { Loads } from './routing';
import { choose, type Report } from './scene';

export function Status({ status }: { status: string }): JSX.Element {
  return <Badge tone={toneOf(status)}>{statusWord(status)}</Badge>;
}

export function Applied({ report }: { report: Report | undefined }): JSX.Element {
  if (!report || report.standing === 'silent') return <span class="quiet">no report</span>;
  const isCurrent = report.standing === 'current';
  return (
    <Badge tone={isCurrent ? 'good' : 'warning'}>
      {isCurrent ? 'up to date' : 'behind'}, at {String(report.revision)}
    </Badge>
  );
}

export function NodeLink({ node }: { node: Node }): JSX.Element {
  return <a href={choose({ node: node.name })}>{node.name}</a>;
}

export function RouteLink({ link }: { link: Link }): JSX.Element {
  return <a href={choose({ route: link.id })}>{link.name}</a>;
}

/** The first of these nodes, and how many more there are. */
export function NodeLinks({ nodes, most }: { nodes: Node[]; most: number }): JSX.Element {
  return (
    <span class="mesh-names">
      {nodes.slice(0, most).map((node) => (
        <NodeLink key={node.id} node={node} />
      ))}
      {nodes.length > most && <span class="quiet">and {count(nodes.length - most)} more</span>}
    </span>
  );
}

export function Load({ link, loads }: { link: Link; loads: Loads }): JSX.Element {
  const load = loads.byLink.get(link.id) ?? 0;
  return (
    <span class="mesh-load" style={{ '--load': (load / loads.most).toFixed(3) }}>
      {count(load)}
    </span>
  );
}
