// Requests of services for access to the collections of others, and the decision on them.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Broker, type AccessRequest } from '../../generated/meshstore/v1/broker_pb';
import { Change } from '../../parts/Change';
import { time } from '../../parts/format';
import { Badge, Empty } from '../../parts/Notice';
import { Paged } from '../../parts/Paged';
import { Table, type Column } from '../../parts/Table';
import { client } from '../../shell/api';
import { link, type Route } from '../../shell/route';
import { Filters } from '../../parts/Filters';
import { Lifetime, PermissionField, permissionName, textOf, wholeOf } from './fields';

const COLUMNS: Column<AccessRequest>[] = [
  { title: 'Service', cell: ({ service }) => <strong>{service}</strong> },
  { title: 'Asks to', cell: ({ permission }) => permissionName(permission) },
  {
    title: 'Collection',
    cell: ({ collection }) => <a href={link(['grants', 'collections', collection])}>{collection}</a>,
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

export function Requests(place: Route): JSX.Element {
  const [changes, setChanges] = useState(0);
  const changed = (): void => setChanges((before) => before + 1);
  const [owner, denied] = [place.query.get('owner') ?? '', place.query.has('denied')];
  const decide: Column<AccessRequest> = { title: 'Actions', cell: (one) => <Decide request={one} onDone={changed} /> };
  return (
    <>
      <Filters place={place} verb="Show" onRepeat={changed}>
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
      </Filters>
      <Paged
        question={[owner, denied, changes]}
        ask={(cursor, call) => client(Broker).listAccessRequests({ owner, denied, page: { cursor } }, call)}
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
      ttlMs: wholeOf(fields, 'ttl'),
    });
  const deny = (): Promise<unknown> => client(Broker).decideAccessRequest({ ...named, allow: false });
  return (
    <div class="row">
      <Change label="Approve" title={`Let ${service} use ${collection}?`} send={approve} onDone={onDone}>
        <PermissionField first={permission} />
        <Lifetime />
      </Change>
      {!deniedBy && (
        <Change label="Deny" title={`Deny the request of ${service}?`} isDangerous send={deny} onDone={onDone}>
          <p>The request for {collection} is kept as denied, and you can still approve it later.</p>
        </Change>
      )}
    </div>
  );
}
