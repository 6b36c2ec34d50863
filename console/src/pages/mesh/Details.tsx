// The panel beside the map when a node, a route, a region or a path is selected.

import type { ComponentChildren, JSX } from 'preact';

import { Notice } from '../../components/Notice';
import { count, pluralize, time } from '../../format';
import type { RegionInfo } from '../../generated/meshstore/v1/topology_pb';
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
import { selectionHref, type MapSelection, type Scene } from './scene';
import { AppliedBadge, Load, NodeLink, NodeLinks, RouteLink, Status } from './widgets';

const MAX_LISTED = 50;
const LONGEST_JSON = 2_000;

/** `undefined` if nothing is selected. */
export function details(scene: Scene): JSX.Element | undefined {
  const { node, link, region, path } = scene.selection;
  if (node) return <NodeDetails node={node} scene={scene} />;
  if (link) return <LinkDetails link={link} scene={scene} />;
  if (region) return <RegionDetails region={region} scene={scene} />;
  return path && <PathDetails path={path} isPast={scene.step !== undefined} />;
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

function FactList({ facts, more }: { facts: Facts; more?: Record<string, ComponentChildren> }): JSX.Element {
  const all = { ...facts, Name: '', Status: <Status status={facts.Status ?? ''} />, ...more };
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
      <FactList facts={nodeFacts(node.info, node.region)} more={more} />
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

function LinkDetails({ link, scene: { loads } }: { link: Link; scene: Scene }): JSX.Element {
  const more = {
    Load: loads.max > 0 && `${count(loads.byLink.get(link.id) ?? 0)} of ${pluralize(loads.paths, 'path')}`,
    From: <NodeLink node={link.source} />,
    To: <NodeLink node={link.target} />,
  };
  return (
    <>
      <Heading kind="Route" isAbsent={link.isAbsent}>
        {link.name}
      </Heading>
      <FactList facts={routeFacts(link.info)} more={more} />
    </>
  );
}

function RegionDetails({ region, scene }: { region: RegionInfo; scene: Scene }): JSX.Element {
  const nodes = withoutAbsent(scene.network.nodes).filter(({ info }) => info.regionId === region.regionId);
  return (
    <>
      <Heading kind="Region">{region.regionName}</Heading>
      <FactList facts={regionFacts(region)} more={{ Nodes: <NodeLinks nodes={nodes} limit={MAX_LISTED} /> }} />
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

function PathDetails({ path, isPast }: { path: NonNullable<MapSelection['path']>; isPast: boolean }): JSX.Element {
  const { nodes, links, problem, destination, json } = path;
  const sum = (field: 'cost' | 'latency'): string => decimal(links.reduce((all, { info }) => all + info[field], 0));
  return (
    <>
      <Heading kind={isPast ? 'Path, by today’s routing table' : 'Path'}>{destination}</Heading>
      {problem ? (
        <Notice tone="warning" title={links.length > 0 ? 'The path breaks off' : 'There is no path to draw'}>
          {problem}
        </Notice>
      ) : (
        <Figures figures={{ Hops: count(links.length), Cost: sum('cost'), 'Latency, ms': sum('latency') }} />
      )}
      {links.length > 0 && (
        <ol class="mesh-hops" aria-label="Hops">
          {nodes.map((node, index) => {
            const onward = links[index]?.info;
            return (
              <li key={node.id}>
                <NodeLink node={node} />
                {onward && (
                  <p class="quiet">
                    cost {decimal(onward.cost)}, {decimal(onward.latency)} ms
                  </p>
                )}
              </li>
            );
          })}
        </ol>
      )}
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
