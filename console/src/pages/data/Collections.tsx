// The list of collections, and one collection with its documents or its schema.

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
import { PAGE_SIZE } from './items';
import { Query } from './Query';
import { DOCUMENT_DIALECT } from './querySyntax';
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
  if (name) return <OneCollection key={name} name={name} showsSchema={part === 'schema'} />;
  const owner = query.get('service') ?? '';
  return (
    <>
      <Search fields={{ service: 'Service' }} />
      <Paged
        queryKey={[owner]}
        fetcher={(cursor, call) => client(Broker).listCollections({ owner, page: { cursor } }, call)}
      >
        {({ collections }) =>
          collections.length > 0 ? (
            <Table label="Collections" columns={COLUMNS} rows={collections} />
          ) : (
            <Empty command="meshstore broker declare shop.orders">
              {owner ? `The service ${owner} has` : 'There are'} no collections that you may read.
            </Empty>
          )
        }
      </Paged>
    </>
  );
}

function OneCollection({ name, showsSchema }: { name: string; showsSchema: boolean }): JSX.Element {
  const fetcher = async (call: { signal: AbortSignal }): Promise<Collection | undefined> =>
    (await client(Broker).showCollection({ collection: name }, call)).collection;
  const read = useRead(fetcher, [name], { reloadOn: showsSchema });
  const tabs = [
    { title: 'Documents', href: hrefOf(['data', 'collections', name]), isCurrent: !showsSchema },
    { title: 'Schema and indexes', href: hrefOf(['data', 'collections', name, 'schema']), isCurrent: showsSchema },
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
        {(collection) =>
          collection &&
          (showsSchema ? (
            <Schema collection={collection} />
          ) : (
            <Documents collection={collection} onStale={read.reload} />
          ))
        }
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
      example='{"field": {"$gte": 18}}'
      find={async ({ filter, sort, cursor }, call) => {
        const request = { collection, filterJson: filter, sort, cursor, limit: PAGE_SIZE, explain: true };
        const page = await broker.find(request, call);
        return { ...page, items: page.documents.map(documentItem) };
      }}
      count={(filterJson, call) => broker.countDocuments({ collection, filterJson }, call)}
      empty={
        <Empty command={`meshstore doc insert ${collection} '{"item": "tea"}'`}>There are no documents yet.</Empty>
      }
      onStale={props.onStale}
    />
  );
}
