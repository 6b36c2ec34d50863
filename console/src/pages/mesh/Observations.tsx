// The sections of the overview that sum up what is observed: engines and links, backlogs, and services.

import type { JSX } from 'preact';

import { count, pluralize, time } from '../../format';
import type { ServiceHealth } from '../../generated/meshstore/v1/presence_pb';
import { backlogOf, backlogOfMailboxes, isBacklogHidden, sizeOf } from './health';
import { withoutAbsent, type Link } from './network';
import { countPresent, isDrained, linkStateOf, observedAbsence, type LinkState } from './presence';
import type { Scene } from './scene';
import { BacklogBadges, NodeLink, NodeLinks, PresenceBadge, ReadyBadge, RouteLink } from './widgets';

/** The maximum number of rows per section. The tables under the map have the rest. */
const MAX_ROWS = 4;

export function Engines({ scene }: { scene: Scene }): JSX.Element | null {
  const { network, observed, health } = scene;
  const nodes = withoutAbsent(network.nodes);
  if (!observed) return health?.summary === 'idle' && nodes.length > 0 ? <NoEngines /> : null;
  const absent = nodes.flatMap((node) => {
    const absence = observedAbsence(node, scene);
    return absence ? [{ node, ...absence }] : [];
  });
  const failedFirst = absent.toSorted(
    (one, other) =>
      Number(other.reason === 'failed') - Number(one.reason === 'failed') || Number(other.sinceMs - one.sinceMs),
  );
  const drained = nodes.filter(isDrained);
  const linksThatAre = (state: LinkState): JSX.Element | false => {
    const links = withoutAbsent(network.links).filter((link) => linkStateOf(link, observed) === state);
    return links.length > 0 && <RouteLinks links={links} />;
  };
  const troubles = {
    Drained: drained.length > 0 && <NodeLinks nodes={drained} limit={MAX_ROWS} />,
    'Links down': linksThatAre('down'),
    Damped: linksThatAre('damped'),
  };
  const rows = Object.entries(troubles).filter(([, value]) => value);
  return (
    <section>
      <h2>Engines</h2>
      <p role="status">
        {count(countPresent(nodes, observed))} of {count(nodes.length)} present
        {health?.summary === 'split' && `, in ${count(health.partitions)} partitions`}
      </p>
      {absent.length > 0 && (
        <ul class="mesh-rows wrapping" aria-label="Absent nodes">
          {failedFirst.slice(0, MAX_ROWS).map(({ node, sinceMs }) => (
            <li key={node.id}>
              <NodeLink node={node} />
              <span class="mesh-badges">
                <PresenceBadge node={node} live={scene} />
                {sinceMs > 0n && <Since sinceMs={sinceMs} />}
              </span>
            </li>
          ))}
        </ul>
      )}
      <More total={absent.length} />
      {rows.length > 0 && (
        <dl class="facts small">
          {rows.flatMap(([name, value]) => [<dt key={name}>{name}</dt>, <dd key={`${name}.`}>{value}</dd>])}
        </dl>
      )}
    </section>
  );
}

/** The time if it was today, and otherwise the day. */
function Since({ sinceMs }: { sinceMs: bigint }): JSX.Element {
  const [day = '', timeOfDay] = time(sinceMs).split(' ');
  return (
    <span class="quiet small" title={`Since ${time(sinceMs)}`}>
      {time(Date.now()).startsWith(day) ? timeOfDay : day}
    </span>
  );
}

function NoEngines(): JSX.Element {
  return (
    <section>
      <h2>Engines</h2>
      <p class="quiet small">
        None has joined yet (<code>meshstore mesh up</code>), so the map shows the mesh as configured.
      </p>
    </section>
  );
}

function RouteLinks({ links }: { links: Link[] }): JSX.Element {
  return (
    <span class="mesh-names">
      {links.slice(0, MAX_ROWS).map((link) => (
        <RouteLink key={link.id} link={link} />
      ))}
      {links.length > MAX_ROWS && <span class="quiet">and {count(links.length - MAX_ROWS)} more</span>}
    </span>
  );
}

/** The nodes with the most mail. */
export function Backlogs({ scene: { network, health } }: { scene: Scene }): JSX.Element | null {
  const nodes = withoutAbsent(network.nodes);
  const hidden = nodes.filter((node) => isBacklogHidden(node, health)).length;
  const largestFirst = nodes
    .map((node) => ({ node, backlog: backlogOf([node], health) }))
    .filter(({ backlog }) => sizeOf(backlog) > 0)
    .toSorted((one, other) => sizeOf(other.backlog) - sizeOf(one.backlog));
  if (largestFirst.length + hidden === 0) return null;
  return (
    <section>
      <h2>Backlogs</h2>
      {largestFirst.length > 0 && (
        <ul class="mesh-rows wrapping" aria-label="Backlogs">
          {largestFirst.slice(0, MAX_ROWS).map(({ node, backlog }) => (
            <li key={node.id}>
              <NodeLink node={node} />
              <BacklogBadges backlog={backlog} />
            </li>
          ))}
        </ul>
      )}
      <More total={largestFirst.length} />
      {hidden > 0 && (
        <p class="quiet small">
          The mail of {pluralize(hidden, 'node')} is not shown: that needs <code>read messages</code>.
        </p>
      )}
    </section>
  );
}

/** Services with trouble come first. */
export function Services({ scene: { health } }: { scene: Scene }): JSX.Element | null {
  const isSound = ({ ready, degraded }: ServiceHealth): number => Number(ready > 0 && degraded === 0);
  const services = health?.services.toSorted((one, other) => isSound(one) - isSound(other)) ?? [];
  if (services.length === 0) return null;
  return (
    <section>
      <h2>Services</h2>
      <ul class="mesh-rows wrapping" aria-label="Services">
        {services.slice(0, MAX_ROWS).map((service) => (
          <li key={service.name}>
            {service.name}
            <span class="mesh-badges">
              <BacklogBadges backlog={backlogOfMailboxes([service])} />
              <ReadyBadge service={service} />
            </span>
          </li>
        ))}
      </ul>
      <More total={services.length} />
    </section>
  );
}

function More({ total }: { total: number }): JSX.Element | null {
  return total > MAX_ROWS ? <p class="quiet small">and {count(total - MAX_ROWS)} more in the tables below</p> : null;
}
