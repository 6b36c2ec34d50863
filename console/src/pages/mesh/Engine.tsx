// The parts of a node's details that its engine supplies: a failure to apply a revision, services, link reports, and its mailbox.

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { count, time } from '../../format';
import { Mailbox } from '../../generated/meshstore/v1/mailbox_pb';
import type { ApplyFailure } from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { EVERY_MS, figuresOf } from '../mailboxes/Counts';
import { backlogOf } from './health';
import type { Node } from './network';
import { instancesOn } from './presence';
import { selectionHref, type Scene } from './scene';
import { LinkReportBadge, MAX_LISTED, ServiceBadge } from './widgets';

export function FailureNotice({ failure }: { failure: ApplyFailure }): JSX.Element {
  return (
    <Notice tone="warning" title={`Could not apply revision ${failure.revision}`}>
      {failure.reason}
      <p class="quiet small">{time(failure.reportedAtMs)}</p>
    </Notice>
  );
}

export function NodeServices({ node, scene }: { node: Node; scene: Scene }): JSX.Element | null {
  const instances = instancesOn([node], scene);
  if (instances.length === 0) return null;
  return (
    <section>
      <h3>Services</h3>
      <ul class="mesh-rows" aria-label="Services">
        {instances.map((instance) => {
          const { name, port, tags, problem } = instance.service;
          return (
            <li key={`${name}:${port}`}>
              <span>
                {port > 0 ? `${name}:${port}` : name} <span class="quiet small">{tags.join(', ')}</span>
                {problem && <p class="quiet small">It {problem}.</p>}
              </span>
              <ServiceBadge instance={instance} />
            </li>
          );
        })}
      </ul>
    </section>
  );
}

export function LinkReports({ node, scene }: { node: Node; scene: Scene }): JSX.Element | null {
  const { observed } = scene;
  if (!observed?.presences.has(node.id)) return null;
  const reports = [...(observed.linkReports.get(node.id)?.values() ?? [])];
  const downFirst = reports.toSorted((one, other) => Number(one.up) - Number(other.up));
  return (
    <section>
      <h3>{reports.length > MAX_LISTED ? `${MAX_LISTED} of its ${reports.length} link reports` : 'Link reports'}</h3>
      {reports.length === 0 && <p class="quiet small">Its engine has reported no link.</p>}
      <ul class="mesh-rows" aria-label="Link reports">
        {downFirst.slice(0, MAX_LISTED).map((report) => (
          <li key={report.peer}>
            <a href={selectionHref({ node: report.peer })}>{report.peer}</a>
            <LinkReportBadge node={node} report={report} scene={scene} />
          </li>
        ))}
      </ul>
    </section>
  );
}

/** `mailbox` is the address of the node. */
export function NodeMailbox({ node, mailbox, scene }: { node: Node; mailbox: string; scene: Scene }): JSX.Element {
  const { parked } = backlogOf([node], scene.health);
  const read = useRead((call) => client(Mailbox).show({ mailbox }, call), [mailbox], { everyMs: EVERY_MS });
  return (
    <section>
      <h3>
        <a href={hrefOf(['mailboxes', mailbox])}>Mailbox{mailbox !== node.name && ` ${mailbox}`}</a>
      </h3>
      <Loaded read={read}>
        {({ status }) =>
          status && status.depth + status.deadLetters > 0n ? (
            <dl class="mesh-mailbox">
              {Object.entries({ ...figuresOf(status), ...(parked > 0 && { Parked: count(parked) }) }).map(
                ([title, value]) => (
                  <div key={title}>
                    <dt>{title}</dt>
                    <dd>{value}</dd>
                  </div>
                ),
              )}
            </dl>
          ) : (
            <p class="quiet small">It is empty.</p>
          )
        }
      </Loaded>
    </section>
  );
}
