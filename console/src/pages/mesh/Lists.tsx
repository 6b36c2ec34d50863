// The tables under the map. They have every fact that the map has, for the keyboard and for screen readers too.

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Badge, Empty } from '../../components/Notice';
import type { Column } from '../../components/Table';
import { Tabs } from '../../components/Tabs';
import { count, time } from '../../format';
import type { RegionInfo } from '../../generated/meshstore/v1/topology_pb';
import { hrefWithQuery } from '../../shell/route';
import { backlogOf, isBacklogHidden, sizeOf, type Backlog } from './health';
import { causeOf, touchedNamesOf, type Step } from './history';
import { byRegion } from './Lines';
import { Listing, type ListingProps } from './Listing';
import { addressOf, coordinatesOf, decimal, withoutAbsent, type Link, type Node } from './network';
import { countPresent, linkStateOf } from './presence';
import type { Path } from './routing';
import { revisionHref, selectionHref, type Scene } from './scene';
import { Services } from './Services';
import {
  AppliedBadge,
  BacklogBadges,
  LinkStateBadge,
  Load,
  NodeLink,
  NodeLinks,
  PresenceBadge,
  RouteLink,
  Status,
  backlogWords,
  presenceWords,
  sinceOf,
} from './widgets';

const STATUS_COLUMN: Column<Node | Link> = {
  title: 'Configured status',
  cell: ({ info }) => <Status status={info.status} />,
  sortBy: ({ info }) => info.status,
};

const LISTS: [string, string, (props: { scene: Scene }) => JSX.Element][] = [
  ['', 'Nodes', Nodes],
  ['routes', 'Routes', Routes],
  ['regions', 'Regions', Regions],
  ['services', 'Services', Services],
  ['table', 'Routing table', Routing],
  ['history', 'History', History],
];

export function Lists({ scene, list }: { scene: Scene; list: string }): JSX.Element {
  const [current, , List] = LISTS.find(([name]) => name === list) ?? ['', '', Nodes];
  const tabs = LISTS.map(([name, title]) => ({
    title,
    href: hrefWithQuery({ list: name }),
    isCurrent: name === current,
  }));
  return (
    <div class="stack mesh-lists">
      <Tabs label="Lists" tabs={tabs} />
      <List scene={scene} />
    </div>
  );
}

function numberColumn<Row>(title: string, value: (row: Row) => number): Column<Row> {
  return { title, cell: (row) => decimal(value(row)), sortBy: value, isNumber: true };
}

function Nodes({ scene }: { scene: Scene }): JSX.Element {
  const { network, reports, observed, health } = scene;
  const nodes = withoutAbsent(network.nodes);
  if (nodes.length === 0)
    return <Empty command="meshstore mesh join MESH NODE --address HOST">There are no nodes.</Empty>;
  const region = (node: Node): string => node.region?.regionName ?? '';
  const since = (node: Node): string => sinceOf(node, scene);
  const backlog = (node: Node): Backlog => backlogOf([node], health);
  const columns: ListingProps<Node>['columns'] = [
    { title: 'Node', cell: (node) => <NodeLink node={node} />, sortBy: ({ name }) => name },
    observed !== undefined && {
      title: 'Engine',
      cell: (node) => <PresenceBadge node={node} live={scene} />,
      sortBy: (node) => presenceWords(node, scene),
    },
    observed !== undefined && {
      title: 'Since',
      cell: (node) => <span class="mesh-since">{since(node)}</span>,
      sortBy: since,
    },
    health !== undefined && {
      title: 'Backlog',
      cell: (node) =>
        isBacklogHidden(node, health) ? (
          <span class="quiet">not permitted</span>
        ) : (
          <BacklogBadges backlog={backlog(node)} />
        ),
      sortBy: (node) => sizeOf(backlog(node)),
    },
    STATUS_COLUMN,
    reports.size > 0 && {
      title: 'Applied revision',
      cell: ({ id }) => <AppliedBadge report={reports.get(id)} />,
      sortBy: ({ id }) => reports.get(id)?.revision ?? 0n,
    },
    { title: 'Region', cell: region, sortBy: region },
    { title: 'Address', cell: ({ info }) => <code>{addressOf(info)}</code> },
    numberColumn('Routes', ({ links }) => links.length),
  ];
  const searchText = (node: Node): string =>
    [
      node.name,
      region(node),
      addressOf(node.info),
      node.info.status,
      observed && presenceWords(node, scene),
      backlogWords(backlog(node)),
    ].join(' ');
  return <Listing label="Nodes" rows={nodes} columns={columns} rowKey={({ id }) => id} searchText={searchText} />;
}

function Routes({ scene: { network, loads, observed } }: { scene: Scene }): JSX.Element {
  const links = withoutAbsent(network.links);
  if (links.length === 0) return <Empty command="meshstore mesh route add FROM TO">There are no routes.</Empty>;
  const columns: ListingProps<Link>['columns'] = [
    { title: 'Route', cell: (link) => <RouteLink link={link} />, sortBy: ({ name }) => name },
    observed !== undefined && {
      title: 'Link',
      cell: (link) => <LinkStateBadge state={linkStateOf(link, observed) ?? 'unreported'} />,
      sortBy: (link) => linkStateOf(link, observed) ?? '',
    },
    STATUS_COLUMN,
    numberColumn('Cost', ({ info }) => info.cost),
    numberColumn('Latency, ms', ({ info }) => info.latency),
    numberColumn('Bandwidth, Mbit/s', ({ info }) => info.bandwidth),
    loads.max > 0 && {
      ...numberColumn('Load, paths', ({ id }) => loads.byLink.get(id) ?? 0),
      cell: (link) => <Load link={link} loads={loads} />,
    },
  ];
  const searchText = (link: Link): string => `${link.name} ${link.info.status} ${linkStateOf(link, observed) ?? ''}`;
  return <Listing label="Routes" rows={links} columns={columns} rowKey={({ id }) => id} searchText={searchText} />;
}

function Regions({ scene: { network, observed } }: { scene: Scene }): JSX.Element {
  if (network.regions.length === 0)
    return <Empty command="meshstore mesh region add NAME">No node is in a region.</Empty>;
  const members = byRegion(network.nodes);
  const columns: ListingProps<RegionInfo>['columns'] = [
    {
      title: 'Region',
      cell: ({ regionName }) => <a href={selectionHref({ region: regionName })}>{regionName}</a>,
      sortBy: ({ regionName }) => regionName,
    },
    observed !== undefined && {
      title: 'Present',
      cell: ({ regionName }) => {
        const nodes = members.get(regionName) ?? [];
        return `${count(countPresent(nodes, observed))} of ${count(nodes.length)}`;
      },
    },
    { title: STATUS_COLUMN.title, cell: ({ status }) => <Status status={status} /> },
    { title: 'Type', cell: ({ regionType }) => regionType },
    { title: 'Location', cell: ({ regionLocation }) => regionLocation },
    { title: 'Coordinates', cell: coordinatesOf },
    { title: 'Nodes', cell: ({ regionName }) => <NodeLinks nodes={members.get(regionName) ?? []} limit={4} /> },
  ];
  const rows = network.regions.toSorted((one, other) => (one.regionName < other.regionName ? -1 : 1));
  const searchText = (region: RegionInfo): string =>
    `${region.regionName} ${region.regionType} ${region.regionLocation}`;
  return (
    <Listing
      label="Regions"
      rows={rows}
      columns={columns}
      rowKey={({ regionId }) => regionId}
      searchText={searchText}
    />
  );
}

function Routing({ scene: { routingTable, paths } }: { scene: Scene }): JSX.Element {
  const describePath = ({ nodes, problem }: Path): string => problem ?? nodes.map(({ name }) => name).join(' → ');
  const columns: Column<[string, Path]>[] = [
    { title: 'Destination', cell: ([path]) => <a href={selectionHref({ path })}>{path}</a> },
    {
      title: 'Path',
      cell: ([, path]) => (
        <>
          {path.problem && <Badge tone="warning">no path</Badge>} {describePath(path)}
        </>
      ),
    },
    { title: 'Hops', cell: ([, { links, problem }]) => !problem && count(links.length), isNumber: true },
  ];
  return (
    <Loaded read={routingTable}>
      {({ entries, isComplete }) =>
        entries.size === 0 ? (
          <Empty command={`meshstore route save FROM/TO '{"next_hop": "NODE"}'`}>The routing table is empty.</Empty>
        ) : (
          <>
            {!isComplete && (
              <p>These are the first {count(entries.size)} entries. “Follow a path” beside the map finds the others.</p>
            )}
            <Listing
              label="Routing table"
              rows={[...paths]}
              columns={columns}
              rowKey={([key]) => key}
              searchText={([key, path]) => `${key} ${describePath(path)}`}
            />
          </>
        )
      }
    </Loaded>
  );
}

function History({ scene: { steps, step: current } }: { scene: Scene }): JSX.Element {
  const showMap = (): void => document.querySelector<HTMLElement>('.mesh-panel')?.focus();
  const columns: Column<Step>[] = [
    {
      title: 'Revision',
      cell: (step) => (
        <a href={revisionHref(step)} aria-current={step === current} onClick={showMap}>
          {String(step.revision)}
        </a>
      ),
    },
    { title: 'Time', cell: ({ atMs }) => time(atMs) },
    { title: 'Who', cell: ({ author }) => author },
    { title: 'What', cell: causeOf },
    { title: 'Reason', cell: ({ reason }) => reason },
    { title: 'Items', cell: ({ edits }) => count(edits.length), isNumber: true },
  ];
  const touchedNames = useMemo(() => touchedNamesOf(steps), [steps]);
  const searchText = (step: Step): string =>
    [step.revision, time(step.atMs), step.author, causeOf(step), step.reason, touchedNames.get(step)].join(' ');
  const rowKey = ({ revision }: Step): string => String(revision);
  return (
    <Listing label="History" rows={steps.toReversed()} columns={columns} rowKey={rowKey} searchText={searchText} />
  );
}
