// The panel beside the map when a node, a route, a region or a path is selected.

import type { ComponentChildren, JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { count, pluralize, time } from '../../format';
import type { RegionInfo } from '../../generated/meshstore/v1/topology_pb';
import { FailureNotice, LinkReports, NodeMailbox, NodeServices } from './Engine';
import {
  decimal,
  nodeFacts,
  regionFacts,
  routeFacts,
  withoutAbsent,
  type Facts,
  type Link,
  type Node,
} from './network';
import { PathForm } from './PathForm';
import { countPresent, linkStateOf, reportOf, type Observed } from './presence';
import type { Path } from './routing';
import { selectionHref, type MapSelection, type Scene } from './scene';
import type { ShortestPath } from './shortest';
import {
  AppliedBadge,
  LinkReportBadge,
  LinkStateBadge,
  Load,
  MAX_LISTED,
  NodeLink,
  NodeLinks,
  PresenceBadge,
  RouteLink,
  Status,
  sinceOf,
} from './widgets';

const LONGEST_JSON = 2_000;

/** `undefined` if nothing is selected. */
export function details(scene: Scene): JSX.Element | undefined {
  const { node, link, region, shortest, path } = scene.selection;
  if (node) return <NodeDetails node={node} scene={scene} />;
  if (link) return <LinkDetails link={link} scene={scene} />;
  if (region) return <RegionDetails region={region} scene={scene} />;
  if (shortest) return <ShortestPathDetails path={shortest} scene={scene} />;
  return path && <PathDetails path={path} scene={scene} />;
}

function Heading({ kind, isAbsent, children }: { kind: string; isAbsent?: boolean; children: string }): JSX.Element {
  return (
    <div class="heading">
      <p class="kind">{isAbsent ? `${kind}, not in this revision` : kind}</p>
      <a href={selectionHref()}>Close</a>
      <h2>{children}</h2>
    </div>
  );
}

interface FactListProps {
  /** Observed facts, which are listed first. */
  observed: Record<string, ComponentChildren>;
  facts: Facts;
  more: Record<string, ComponentChildren>;
}

function FactList({ observed, facts, more }: FactListProps): JSX.Element {
  const { Status: status = '', ...rest } = facts;
  const all = { ...observed, Configured: <Status status={status} />, ...rest, Name: '', ...more };
  return (
    <dl class="facts">
      {Object.entries(all)
        .filter(([, value]) => value)
        .flatMap(([name, value]) => [<dt key={name}>{name}</dt>, <dd key={`${name}.`}>{value}</dd>])}
    </dl>
  );
}

export function LinkList({ links, scene }: { links: Link[]; scene: Scene }): JSX.Element {
  return (
    <ul class="mesh-rows">
      {links.map((link) => (
        <li key={link.id}>
          <RouteLink link={link} />
          {scene.loads.max > 0 ? <Load link={link} loads={scene.loads} /> : `cost ${decimal(link.info.cost)}`}
        </li>
      ))}
    </ul>
  );
}

function NodeDetails({ node, scene }: { node: Node; scene: Scene }): JSX.Element {
  const report = scene.reports.get(node.id);
  const region = node.region?.regionName;
  const presence = scene.observed?.presences.get(node.id);
  const mailbox = scene.step ? undefined : scene.addresses.get(node.name);
  const observed = {
    Engine: scene.observed && <PresenceBadge node={node} live={scene} />,
    Joined: presence && [time(presence.sinceMs), presence.principal].filter(Boolean).join(', as '),
    Since: !presence && sinceOf(node, scene),
  };
  const more = {
    Region: region && <a href={selectionHref({ region })}>{region}</a>,
    Applied: report && <AppliedBadge report={report} />,
    Reported: report?.reportedAtMs ? time(report.reportedAtMs) : '',
  };
  return (
    <>
      <Heading kind="Node" isAbsent={node.isAbsent}>
        {node.name}
      </Heading>
      {report?.failure && <FailureNotice failure={report.failure} />}
      <FactList observed={observed} facts={nodeFacts(node.info, node.region)} more={more} />
      <NodeServices node={node} scene={scene} />
      <LinkReports node={node} scene={scene} />
      {mailbox && !node.isAbsent && <NodeMailbox node={node} mailbox={mailbox} scene={scene} />}
      {!node.isAbsent && <PathForm scene={scene} />}
      <section>
        <h3>
          {node.links.length > MAX_LISTED && `The first ${MAX_LISTED} of `}
          {pluralize(node.links.length, 'route')}
          {scene.loads.max > 0 && node.links.length > 0 && ', with load'}
        </h3>
        <LinkList links={node.links.slice(0, MAX_LISTED)} scene={scene} />
      </section>
    </>
  );
}

function LinkDetails({ link, scene }: { link: Link; scene: Scene }): JSX.Element {
  const { loads, observed } = scene;
  const state = linkStateOf(link, observed);
  const forth = reportOf(link.source, link.target, observed);
  const back = reportOf(link.target, link.source, observed);
  const more = {
    Load: loads.max > 0 && `${count(loads.byLink.get(link.id) ?? 0)} of ${pluralize(loads.paths, 'path')}`,
    From: (
      <>
        <NodeLink node={link.source} /> {forth && <LinkReportBadge node={link.source} report={forth} scene={scene} />}
      </>
    ),
    To: (
      <>
        <NodeLink node={link.target} /> {back && <LinkReportBadge node={link.target} report={back} scene={scene} />}
      </>
    ),
  };
  return (
    <>
      <Heading kind="Route" isAbsent={link.isAbsent}>
        {link.name}
      </Heading>
      <FactList
        observed={{ Link: state && <LinkStateBadge state={state} /> }}
        facts={routeFacts(link.info)}
        more={more}
      />
      {state === 'damped' && (
        <p class="quiet small">It has flapped, so the store holds it down until it has been stable for 15 to 30 s.</p>
      )}
    </>
  );
}

function RegionDetails({ region, scene }: { region: RegionInfo; scene: Scene }): JSX.Element {
  const nodes = withoutAbsent(scene.network.nodes).filter(({ info }) => info.regionId === region.regionId);
  const { observed } = scene;
  const missing = nodes.filter(({ id }) => observed?.presences.has(id) === false);
  const presence = {
    Present: observed && `${count(countPresent(nodes, observed))} of ${count(nodes.length)}`,
    'Not present': missing.length > 0 && <NodeLinks nodes={missing} limit={MAX_LISTED} />,
  };
  const more = { Nodes: <NodeLinks nodes={nodes} limit={MAX_LISTED} /> };
  return (
    <>
      <Heading kind="Region">{region.regionName}</Heading>
      <FactList observed={presence} facts={regionFacts(region)} more={more} />
    </>
  );
}

export function Figures({ figures }: { figures: Record<string, string> }): JSX.Element {
  return (
    <dl class="mesh-figures">
      {Object.entries(figures).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Lists the hops of a path. As in `Presence.Paths`, reported latency takes precedence over configured latency. */
function Hops({
  path: { nodes, links },
  observed,
}: {
  path: Path;
  observed: Observed | undefined;
}): JSX.Element | null {
  if (links.length === 0) return null;
  return (
    <ol class="mesh-hops" aria-label="Hops">
      {nodes.map((node, index) => {
        const onward = links[index]?.info;
        const next = nodes[index + 1];
        const reportedUs =
          next && (reportOf(node, next, observed)?.latencyUs ?? reportOf(next, node, observed)?.latencyUs);
        return (
          <li key={node.id}>
            <NodeLink node={node} />
            {onward && (
              <p class="quiet">
                cost {decimal(onward.cost)}, {decimal(reportedUs === undefined ? onward.latency : reportedUs / 1_000)}{' '}
                ms
              </p>
            )}
          </li>
        );
      })}
    </ol>
  );
}

function ShortestPathDetails({ path, scene }: { path: ShortestPath; scene: Scene }): JSX.Element {
  const { observed } = scene;
  const missing = path.nodes.filter(({ id }) => observed?.presences.has(id) === false).map(({ name }) => name);
  return (
    <>
      <Heading
        kind={observed ? 'Shortest path, live' : 'Shortest path, as configured'}
      >{`${path.from} → ${path.to}`}</Heading>
      <Loaded read={path.result}>
        {(result) => {
          if (!result) {
            const cause = observed ? 'No links that are up lead there.' : 'No routes lead there.';
            return (
              <Notice tone="warning" title="There is no path">
                {missing.length > 0 ? `Not present: ${missing.join(', ')}.` : cause}
              </Notice>
            );
          }
          const weight: Facts = path.byLatency
            ? { 'Latency, ms': decimal(Number(result.cost) / 1_000) }
            : { Cost: count(result.cost) };
          return (
            <>
              <Figures figures={{ Hops: count(result.nodes.length - 1), ...weight }} />
              <Hops path={path} observed={observed} />
              {result.nextHops.length > 1 && (
                <p class="quiet small">Equally short: over {result.nextHops.slice(1).join(', ')}.</p>
              )}
            </>
          );
        }}
      </Loaded>
      <PathForm scene={scene} />
    </>
  );
}

function PathDetails({ path, scene }: { path: NonNullable<MapSelection['path']>; scene: Scene }): JSX.Element {
  const { links, problem, destination, json } = path;
  const broken = links.find((link) => ['down', 'damped', 'gone'].includes(linkStateOf(link, scene.observed) ?? ''));
  const sum = (field: 'cost' | 'latency'): string => decimal(links.reduce((all, { info }) => all + info[field], 0));
  return (
    <>
      <Heading kind={scene.step ? 'Path, by today’s routing table' : 'Path'}>{destination}</Heading>
      {problem ? (
        <Notice tone="warning" title={links.length > 0 ? 'The path breaks off' : 'There is no path to draw'}>
          {problem}
        </Notice>
      ) : (
        <Figures figures={{ Hops: count(links.length), Cost: sum('cost'), 'Latency, ms': sum('latency') }} />
      )}
      {broken && (
        <Notice tone="warning" title="The path uses a link that does not work">
          <RouteLink link={broken} />
        </Notice>
      )}
      <Hops path={path} observed={undefined} />
      {json && (
        <section>
          <h3>As it is stored</h3>
          <pre>
            {json
              .slice(0, LONGEST_JSON)
              .split(/(?<=,)/)
              .flatMap((part) => [part, <wbr />])}
            {json.length > LONGEST_JSON && '…'}
          </pre>
        </section>
      )}
    </>
  );
}
