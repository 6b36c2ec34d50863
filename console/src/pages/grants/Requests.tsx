// Requests by services for access to other services' collections, with actions to approve or deny them.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { FilterForm } from '../../components/FilterForm';
import { Badge, Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { time } from '../../format';
import { Broker, type AccessRequest } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { hrefOf, type Route } from '../../shell/route';
import { LifetimeField, PermissionField, integerOf, permissionName, textOf } from './fields';

const COLUMNS: Column<AccessRequest>[] = [
  { title: 'Service', cell: ({ service }) => <strong>{service}</strong> },
  { title: 'Asks to', cell: ({ permission }) => permissionName(permission) },
  {
    title: 'Collection',
    cell: ({ collection }) => <a href={hrefOf(['grants', 'collections', collection])}>{collection}</a>,
  },
  { title: 'Reason', cell: ({ reason }) => reason },
  {
    title: 'State',
    cell: ({ deniedBy }) => (
      <>
        <Badge tone={deniedBy ? 'bad' : 'warning'}>{deniedBy ? 'denied' : 'open'}</Badge>
        {deniedBy && ` by ${deniedBy}`}
      </>
    ),
  },
  { title: 'Since', cell: ({ atMs }) => <time>{time(atMs)}</time> },
];

export function Requests(route: Route): JSX.Element {
  const [changes, setChanges] = useState(0);
  const reload = (): void => setChanges((before) => before + 1);
  const owner = route.query.get('owner') ?? '';
  const denied = route.query.has('denied');
  const decide: Column<AccessRequest> = { title: 'Actions', cell: (one) => <Decide request={one} onDone={reload} /> };
  return (
    <>
      <FilterForm route={route} verb="Show" onRepeat={reload}>
        <label>
          Owner
          <input name="owner" placeholder="shop" />
        </label>
        <label>
          Requests
          <select name="denied">
            <option value="">open</option>
            <option value="too">open and denied</option>
          </select>
        </label>
      </FilterForm>
      <Paged
        queryKey={[owner, denied, changes]}
        fetcher={(cursor, call) => client(Broker).listAccessRequests({ owner, denied, page: { cursor } }, call)}
      >
        {({ requests }) =>
          requests.length > 0 ? (
            <Table
              label="Requests for access"
              columns={[...COLUMNS, decide]}
              rows={requests}
              rowKey={({ collection, service }) => JSON.stringify([collection, service])}
            />
          ) : (
            <Empty>No request is open. A service asks for access in its manifest.</Empty>
          )
        }
      </Paged>
    </>
  );
}

function Decide({ request, onDone }: { request: AccessRequest; onDone: () => void }): JSX.Element {
  const { collection, service, permission, deniedBy } = request;
  const named = { collection, targetService: service };
  const approve = (fields: FormData): Promise<unknown> =>
    client(Broker).decideAccessRequest({
      ...named,
      allow: true,
      permission: Number(textOf(fields, 'permission')),
      ttlMs: integerOf(fields, 'ttl'),
    });
  const deny = (): Promise<unknown> => client(Broker).decideAccessRequest({ ...named, allow: false });
  return (
    <div class="row">
      <ChangeButton label="Approve" title={`Let ${service} use ${collection}?`} send={approve} onDone={onDone}>
        <PermissionField first={permission} />
        <LifetimeField />
      </ChangeButton>
      {!deniedBy && (
        <ChangeButton label="Deny" title={`Deny the request of ${service}?`} isDangerous send={deny} onDone={onDone}>
          <p>The request for {collection} is kept as denied, and you can still approve it later.</p>
        </ChangeButton>
      )}
    </div>
  );
}
