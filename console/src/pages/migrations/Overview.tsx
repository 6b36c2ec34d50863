// The running migrations of all services, and each service's version. Services are discovered as collection owners.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Badge, Empty, Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { time } from '../../format';
import { Broker, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { MigrationState, type Migration } from '../../generated/meshstore/v1/migrations_pb';
import { allPages, client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { Card, Progress } from './Card';
import { IDLE_EVERY_MS, RUNNING_EVERY_MS, isUnderWay, lastApplied, migrationsOf, stateOf } from './state';

interface Service {
  name: string;
  /** `undefined`: the user may read some of its collections, but not all. */
  migrations: Migration[] | undefined;
}

/**
 * `deniedServices` caches the services that the user may not see, since retrying would fill the audit log with denials.
 */
async function fetchOverview(deniedServices: Set<string>, call: { signal: AbortSignal }) {
  const collections = await allPages(async (cursor) => {
    const page = await client(Broker).listCollections({ page: { cursor, limit: 1_000 } }, call);
    return { items: page.collections, nextCursor: page.nextCursor };
  });
  const services: Service[] = [];
  for (const name of new Set(collections.map(({ owner }) => owner))) {
    try {
      services.push({ name, migrations: deniedServices.has(name) ? undefined : await migrationsOf(name, call) });
    } catch (error) {
      if (ConnectError.from(error).code !== Code.PermissionDenied) throw error;
      deniedServices.add(name);
      services.push({ name, migrations: undefined });
    }
  }
  return { collections, services };
}

function latest({ migrations }: Service): Migration | undefined {
  return (
    migrations?.find(isUnderWay) ??
    migrations?.toSorted((one, other) => Number(one.changedAtMs - other.changedAtMs)).at(-1)
  );
}

function versionOf({ migrations }: Service): bigint {
  return lastApplied(migrations ?? [])?.version ?? 0n;
}

const COLUMNS: Column<Service>[] = [
  {
    title: 'Service',
    cell: ({ name }) => <a href={hrefOf(['migrations'], { service: name })}>{name}</a>,
    sortBy: ({ name }) => name,
  },
  { title: 'Version', isNumber: true, cell: (service) => String(versionOf(service) || ''), sortBy: versionOf },
  {
    title: 'Last migration',
    cell: (service) => {
      const last = latest(service);
      if (!last) return <span class="quiet">{service.migrations ? 'none' : 'you may not see them'}</span>;
      const { words, tone } = stateOf(last);
      return (
        <>
          {String(last.version)}: {last.name} <Badge tone={tone}>{words}</Badge>
        </>
      );
    },
  },
  {
    title: 'When',
    cell: (service) => {
      const last = latest(service);
      return last && time(last.changedAtMs);
    },
    sortBy: (service) => latest(service)?.changedAtMs ?? 0n,
  },
];

export function Overview(): JSX.Element {
  const [deniedServices] = useState(() => new Set<string>());
  const read = useRead((call) => fetchOverview(deniedServices, call), [], { everyMs: IDLE_EVERY_MS });
  return (
    <Loaded read={read}>
      {({ collections, services }) => {
        if (services.length === 0) {
          return (
            <Empty command="meshstore data generate users --service accounts">
              No service has collections that you may see. A migration can create them.
            </Empty>
          );
        }
        const activeCards = services.flatMap(({ name, migrations = [] }) =>
          migrations
            .filter(isUnderWay)
            .map((one) => (
              <LiveCard key={`${name} ${one.version}`} service={name} listed={one} onChange={read.reload} />
            )),
        );
        return (
          <>
            <h2>Under way</h2>
            {activeCards.length > 0 ? activeCards : <Empty>No migration is under way.</Empty>}
            <Indexes collections={collections} />
            <h2>Services</h2>
            <Table label="Services" columns={COLUMNS} rows={services} rowKey={({ name }) => name} />
          </>
        );
      }}
    </Loaded>
  );
}

/** A migration that is polled faster than the overview, while the overview's copy (`listed`) is running. */
function LiveCard({
  service,
  listed,
  onChange,
}: {
  service: string;
  listed: Migration;
  onChange: () => void;
}): JSX.Element {
  const isRunning = listed.state === MigrationState.RUNNING;
  const { value } = useRead(
    async (call) => (isRunning ? (await migrationsOf(service, call, listed.version - 1n))[0] : undefined),
    [isRunning],
    { everyMs: isRunning ? RUNNING_EVERY_MS : undefined, reloadOn: listed },
  );
  return <Card service={service} migration={value ?? listed} onChange={onChange} />;
}

/** Indexes that were declared without a migration, and are not ready. */
function Indexes({ collections }: { collections: Collection[] }): JSX.Element | null {
  const unready = collections.flatMap(({ name, documents, indexes }) =>
    indexes
      .filter(({ ready }) => !ready)
      .map(({ index, failed, built }) => {
        const title = `Index ${index?.name} of ${name}`;
        if (!failed) return <Progress key={title} of={title} done={built} all={documents} />;
        return (
          <Notice key={title} tone="warning" title={`${title} could not be built`}>
            {failed}
          </Notice>
        );
      }),
  );
  if (unready.length === 0) return null;
  return (
    <section class="card">
      <h3>Indexes that are not ready</h3>
      {unready}
    </section>
  );
}
