// The tables of the services of a mesh: the mail and the traffic of each, and their instances.

import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { duration, rounded } from '../../format';
import type { MailboxActivity } from '../../generated/meshstore/v1/mailbox_pb';
import type { ServiceHealth } from '../../generated/meshstore/v1/presence_pb';
import { hrefOf } from '../../shell/route';
import { useActivity } from '../mailboxes/Activity';
import { backlogOfMailboxes, type ServiceInstance } from './health';
import { Listing } from './Listing';
import { addressOf, byName, withoutAbsent } from './network';
import { instancesOn } from './presence';
import type { Scene } from './scene';
import { BacklogBadges, NodeLink, ReadyBadge, ServiceBadge } from './widgets';

const INSTANCE_COLUMNS: Column<ServiceInstance>[] = [
  { title: 'Service', cell: ({ service }) => service.name, sortBy: ({ service }) => service.name },
  { title: 'Node', cell: ({ node }) => <NodeLink node={node} />, sortBy: ({ node }) => node.name },
  {
    title: 'State',
    cell: (instance) => (
      <>
        <ServiceBadge instance={instance} /> <span class="quiet small">{instance.service.problem}</span>
      </>
    ),
  },
  {
    title: 'Address',
    cell: ({ node, service: { port } }) =>
      port > 0 ? <code>{addressOf({ ...node.info, port })}</code> : <span class="quiet">by mail only</span>,
  },
  { title: 'Tags', cell: ({ service }) => service.tags.join(', ') },
];

export function Services({ scene }: { scene: Scene }): JSX.Element {
  if (scene.step) return <Empty>Services have no history. Choose “Now” to see them.</Empty>;
  if (!scene.health) return <Empty>The services are not known.</Empty>;
  if (scene.health.services.length === 0) {
    return <Empty command="meshstore mesh up MESH NODE --advertise NAME:PORT">No engine advertises a service.</Empty>;
  }
  const instances = instancesOn(withoutAbsent(scene.network.nodes), scene);
  return (
    <>
      <Traffic meshId={scene.meshId} services={scene.health.services} />
      {instances.length > 0 && (
        <Listing
          label="Instances"
          rows={instances.toSorted((one, other) => byName(one.service, other.service))}
          columns={INSTANCE_COLUMNS}
          rowKey={({ node, service }) => `${node.id}/${service.name}:${service.port}`}
          searchText={({ node, service }) => [service.name, node.name, ...service.tags].join(' ')}
        />
      )}
    </>
  );
}

function Traffic({ meshId, services }: { meshId: string; services: ServiceHealth[] }): JSX.Element {
  const activity = useActivity(`services/${meshId}/`).value;
  const figure = (title: string, text: (seen: MailboxActivity) => string | undefined): Column<ServiceHealth> => ({
    title,
    cell: ({ address }) => {
      const seen = activity?.get(address);
      return (seen && text(seen)) ?? '–';
    },
    isNumber: true,
  });
  const columns: Column<ServiceHealth>[] = [
    {
      title: 'Service',
      cell: ({ name, address, backlog }) => (backlog ? <a href={hrefOf(['mailboxes', address])}>{name}</a> : name),
    },
    { title: 'Instances', cell: (service) => <ReadyBadge service={service} /> },
    {
      title: 'Backlog',
      cell: (service) =>
        service.backlog ? (
          <BacklogBadges backlog={backlogOfMailboxes([service])} />
        ) : (
          <span class="quiet">not permitted</span>
        ),
    },
    figure('Delivered/s', (seen) => rounded(seen.deliveriesPerSecond)),
    figure('Errors/s', (seen) => rounded(seen.failedRequestsPerSecond + seen.redeliveriesPerSecond)),
    figure('Wait', ({ waitMs }) => (waitMs === undefined ? undefined : duration(waitMs))),
    figure('Reply', ({ replyMs }) => (replyMs === undefined ? undefined : duration(replyMs))),
  ];
  return <Table label="Services" columns={columns} rows={services} rowKey={({ address }) => address} />;
}
