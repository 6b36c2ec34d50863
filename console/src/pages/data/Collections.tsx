// The list of collections, and one collection with its documents, its aggregations or its schema.

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { Tabs } from '../../components/Tabs';
import { bytes, count, pluralize } from '../../format';
import { Broker, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { Aggregate } from './Aggregate';
import { REGISTRY_SERVICE } from './analysis';
import { NewCollection } from './Create';
import { Import } from './Import';
import { toJson } from './notation';
import { Query } from './Query';
import { DOCUMENT_DIALECT, parseProjection } from './querySyntax';
import { Schema, declaredFields } from './Schema';
import { Search } from './Search';
import { documentItem, documents } from './sources';

export function CollectionLink({ name }: { name: string }): JSX.Element {
  return <a href={hrefOf(['data', 'collections', name])}>{name}</a>;
}

const COLUMNS: Column<Collection>[] = [
  { title: 'Collection', cell: ({ name }) => <CollectionLink name={name} /> },
  { title: 'Description', cell: ({ description }) => description },
  {
    title: 'Schema',
    cell: ({ name, schemaJson }) =>
      schemaJson ? (
        <a href={hrefOf(['data', 'collections', name, 'schema'])}>declared</a>
      ) : (
        <span class="quiet">none</span>
      ),
  },
  { title: 'Indexes', cell: ({ indexes }) => indexes.length, isNumber: true },
  { title: 'Documents', cell: (collection) => count(collection.documents), isNumber: true },
  { title: 'Size', cell: (collection) => bytes(collection.bytes), isNumber: true },
];

export function Collections({ path: [, name, part], query }: Route): JSX.Element {
  if (name) return <OneCollection key={name} name={name} part={part} />;
  const owner = query.get('service') ?? '';
  return (
    <>
      <div class="row apart data-search">
        <Search fields={{ service: 'Service' }} />
        <NewCollection />
      </div>
      <Paged
        queryKey={[owner]}
        fetcher={(cursor, call) => client(Broker).listCollections({ owner, page: { cursor } }, call)}
      >
        {({ collections }) => <CollectionTable collections={collections} owner={owner} />}
      </Paged>
    </>
  );
}

/** The registry's collections are listed only if the user filters by that service. */
function CollectionTable({ collections, owner }: { collections: Collection[]; owner: string }): JSX.Element {
  const shown = collections.filter((collection) => owner || collection.owner !== REGISTRY_SERVICE);
  const hidden = collections.length - shown.length;
  return (
    <>
      {shown.length > 0 ? (
        <Table label="Collections" columns={COLUMNS} rows={shown} />
      ) : (
        <Empty command="meshstore broker declare shop.orders">
          {owner ? `The service ${owner} has` : 'There are'} no {hidden > 0 && 'other '}collections that you may read.
        </Empty>
      )}
      {hidden > 0 && (
        <p class="quiet">
          Not listed:{' '}
          <a href={hrefOf(['data', 'collections'], { service: REGISTRY_SERVICE })}>
            {pluralize(hidden, 'collection')} of the registry
          </a>
        </p>
      )}
    </>
  );
}

function OneCollection({ name, part }: { name: string; part?: string }): JSX.Element {
  const fetcher = async (call: { signal: AbortSignal }): Promise<Collection | undefined> =>
    (await client(Broker).showCollection({ collection: name }, call)).collection;
  const read = useRead(fetcher, [name], { reloadOn: part });
  const tabs = [
    { title: 'Documents', href: hrefOf(['data', 'collections', name]), isCurrent: !part },
    { title: 'Aggregate', href: hrefOf(['data', 'collections', name, 'aggregate']), isCurrent: part === 'aggregate' },
    {
      title: 'Schema and indexes',
      href: hrefOf(['data', 'collections', name, 'schema']),
      isCurrent: part === 'schema',
    },
  ];
  const { value } = read;
  const facts = value && [pluralize(value.documents, 'document'), bytes(value.bytes), value.description];
  return (
    <>
      <div class="row data-title">
        <h2>{name}</h2>
        <span class="quiet">{facts?.filter(Boolean).join(' · ')}</span>
        {value && <Tabs label="Parts of the collection" tabs={tabs} />}
      </div>
      <Loaded read={read}>
        {(collection) => {
          if (!collection) return null;
          if (part === 'schema') return <Schema collection={collection} />;
          if (part === 'aggregate') return <Aggregate collection={name} />;
          return <Documents collection={collection} onStale={read.reload} />;
        }}
      </Loaded>
    </>
  );
}

function Documents(props: { collection: Collection; onStale: () => void }): JSX.Element {
  const broker = client(Broker);
  const collection = props.collection.name;
  return (
    <Query
      source={documents(collection)}
      dialect={DOCUMENT_DIALECT}
      declared={declaredFields(props.collection)}
      example="{age: {$gte: 18}, name: /^a/i}"
      addButtons={(onAdded) => <Import collection={props.collection} onDone={onAdded} />}
      find={async ({ filter, projection, ...rest }, call) => {
        const request = {
          ...rest,
          collection,
          filterJson: await toJson('filter', filter, call),
          projection: await parseProjection(projection),
          explain: true,
        };
        const page = await broker.find(request, call);
        return { ...page, items: page.documents.map(documentItem) };
      }}
      count={async (filter, call) =>
        broker.countDocuments({ collection, filterJson: await toJson('filter', filter, call) }, call)
      }
      empty={
        <Empty command={`meshstore doc insert ${collection} '{"item": "tea"}'`}>There are no documents yet.</Empty>
      }
      onStale={props.onStale}
    />
  );
}
