// What the owners of collections have granted to other services.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { FilterForm } from '../../components/FilterForm';
import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { Broker, Permission, type AccessGrant, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import {
  GRANT_COLUMNS,
  LifetimeField,
  PermissionField,
  ReasonField,
  integerOf,
  permissionName,
  textOf,
} from './fields';

/** The page size. It is small because listing each collection's grants takes a separate call. */
const COLLECTIONS_SHOWN = 20;
const GRANTEES_SHOWN = 5;

const COLUMNS: Column<Collection>[] = [
  { title: 'Collection', cell: ({ name }) => <a href={hrefOf(['grants', 'collections', name])}>{name}</a> },
  { title: 'Owner', cell: ({ owner }) => owner },
  { title: 'Shared with', cell: ({ name }) => <Grantees collection={name} /> },
];

export function Collections(route: Route): JSX.Element {
  const collection = route.path[1];
  const owner = route.query.get('owner') ?? '';
  if (collection) return <Grants collection={collection} />;
  return (
    <>
      <FilterForm route={route} verb="Show">
        <label>
          Owner
          <input name="owner" placeholder="shop" />
        </label>
      </FilterForm>
      <Paged
        queryKey={[owner]}
        fetcher={(cursor, call) =>
          client(Broker).listCollections({ owner, page: { cursor, limit: COLLECTIONS_SHOWN } }, call)
        }
      >
        {({ collections }) =>
          collections.length > 0 ? (
            <Table label="Collections" columns={COLUMNS} rows={collections} rowKey={({ name }) => name} />
          ) : (
            <Empty command="meshstore broker declare shop.orders">There are no collections that you may see.</Empty>
          )
        }
      </Paged>
    </>
  );
}

/** The first services that have a grant on a collection, on one line. */
export function Grantees({ collection }: { collection: string }): JSX.Element {
  const page = { limit: GRANTEES_SHOWN };
  const read = useRead((call) => client(Broker).listGrants({ collection, page }, call), [collection]);
  return (
    <Loaded read={read}>
      {({ grants, nextCursor }) => {
        if (grants.length === 0) return <span class="quiet">no other service</span>;
        const each = grants.map(({ service, permission }) => `${service} (${permissionName(permission)})`);
        return `${each.join(', ')}${nextCursor && ' and more'}`;
      }}
    </Loaded>
  );
}

function Grants({ collection }: { collection: string }): JSX.Element {
  const [changes, setChanges] = useState(0);
  const reload = (): void => setChanges((before) => before + 1);
  const columns: Column<AccessGrant>[] = [
    { title: 'Service', cell: ({ service }) => <strong>{service}</strong> },
    { title: 'May', cell: ({ permission }) => permissionName(permission) },
    ...GRANT_COLUMNS,
    { title: 'Actions', cell: (grant) => <Revoke grant={grant} onDone={reload} /> },
  ];
  return (
    <>
      <div class="row apart">
        <h2>Grants on {collection}</h2>
        <Share collection={collection} onDone={reload} />
      </div>
      <Paged
        queryKey={[collection, changes]}
        fetcher={(cursor, call) => client(Broker).listGrants({ collection, page: { cursor } }, call)}
      >
        {({ grants }) =>
          grants.length > 0 ? (
            <Table label="Grants on the collection" columns={columns} rows={grants} rowKey={({ service }) => service} />
          ) : (
            <Empty>Its owner has shared it with no other service.</Empty>
          )
        }
      </Paged>
      <p class="quiet">
        <a href={hrefOf(['grants'])}>Rules of the cluster</a> can allow more. The audit trail shows{' '}
        <a href={hrefOf(['audit'], { collection })}>who has used it</a>.
      </p>
    </>
  );
}

function Share({ collection, onDone }: { collection: string; onDone: () => void }): JSX.Element {
  const send = (fields: FormData): Promise<unknown> =>
    client(Broker).grantAccess({
      collection,
      targetService: textOf(fields, 'service'),
      permission: Number(textOf(fields, 'permission')),
      reason: textOf(fields, 'reason'),
      ttlMs: integerOf(fields, 'ttl'),
    });
  return (
    <ChangeButton label="Grant…" title={`Share ${collection}`} verb="Grant" send={send} onDone={onDone}>
      <label>
        Service
        <input name="service" placeholder="billing" required />
      </label>
      <PermissionField first={Permission.READ} />
      <LifetimeField />
      <ReasonField />
    </ChangeButton>
  );
}

function Revoke({ grant: { collection, service }, onDone }: { grant: AccessGrant; onDone: () => void }): JSX.Element {
  const send = (): Promise<unknown> => client(Broker).revokeAccess({ collection, targetService: service });
  return (
    <ChangeButton label="Revoke" title="Revoke this grant?" isDangerous send={send} onDone={onDone}>
      <p>
        {service} loses its grant on {collection} at once.
      </p>
    </ChangeButton>
  );
}
