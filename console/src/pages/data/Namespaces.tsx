// The list of namespaces, and one namespace with its values.

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { bytes, count, pluralize, shellQuote } from '../../format';
import { Storage, type NamespaceInfo } from '../../generated/meshstore/v1/storage_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { NewNamespace } from './Create';
import { Query } from './Query';
import { VALUE_DIALECT, valueFilter } from './querySyntax';
import { Search } from './Search';
import { valueItem, values } from './sources';

export function NamespaceLink({ name }: { name: string }): JSX.Element {
  return <a href={hrefOf(['data', 'namespaces', name])}>{name}</a>;
}

function limits({ settings }: NamespaceInfo): string {
  const most = [
    settings?.maxEntries && pluralize(settings.maxEntries, 'value'),
    settings?.maxBytes && bytes(settings.maxBytes),
  ];
  return most.filter(Boolean).join(', ');
}

const NONE = <span class="quiet">none</span>;

const COLUMNS: Column<NamespaceInfo>[] = [
  { title: 'Namespace', cell: ({ name }) => <NamespaceLink name={name} /> },
  { title: 'Limits', cell: (namespace) => limits(namespace) || NONE },
  {
    title: 'Indexes',
    cell: ({ indexes }) =>
      indexes.map(({ name, ready }) => (ready ? name : `${name} (being built)`)).join(', ') || NONE,
  },
  { title: 'Older versions kept', cell: ({ settings }) => settings?.history, isNumber: true },
  { title: 'Values', cell: ({ entries }) => count(entries), isNumber: true },
  { title: 'Size', cell: (namespace) => bytes(namespace.bytes), isNumber: true },
];

export function Namespaces({ path: [, name], query }: Route): JSX.Element {
  if (name) return <OneNamespace key={name} name={name} />;
  const part = query.get('name') ?? '';
  const pattern = part && `*${part.replace(/[*\\]/g, '\\$&')}*`;
  return (
    <>
      <div class="row apart data-search">
        <Search fields={{ name: 'Name contains' }} />
        <NewNamespace />
      </div>
      <Paged
        queryKey={[pattern]}
        fetcher={(cursor, call) => client(Storage).matchNamespaces({ pattern, page: { cursor } }, call)}
      >
        {({ namespaces }) =>
          namespaces.length > 0 ? (
            <Table label="Namespaces" columns={COLUMNS} rows={namespaces} />
          ) : (
            <Empty>There are no {part && 'such '}namespaces that you may read.</Empty>
          )
        }
      </Paged>
    </>
  );
}

function OneNamespace({ name }: { name: string }): JSX.Element {
  const read = useRead(async (call) => (await client(Storage).showNamespace({ name }, call)).namespace, [name]);
  const { value } = read;
  return (
    <>
      <div class="row data-title">
        <h2>{name}</h2>
        <span class="quiet">{value && `${pluralize(value.entries, 'value')} · ${bytes(value.bytes)}`}</span>
      </div>
      <Loaded read={read}>{(info) => info && <Values info={info} onStale={read.reload} />}</Loaded>
    </>
  );
}

function Values({ info, onStale }: { info: NamespaceInfo; onStale: () => void }): JSX.Element {
  const storage = client(Storage);
  const namespace = info.name;
  const indexed = info.indexes.flatMap(({ fields }) => fields.map(({ field }) => [field, ''] as const));
  const declared = [['$key', 'the key'], ['$value', 'the whole value'], ...indexed] as const;
  return (
    <Query
      source={values(namespace)}
      dialect={VALUE_DIALECT}
      declared={new Map(declared.map(([path, type]) => [path, { type, values: new Set() }]))}
      example="{$key: {$startsWith: 'user:'}, age: {$gte: 18}}"
      find={async ({ filter, sort, cursor, limit }, call) => {
        const request = { namespace, filter: await valueFilter(filter), sort, cursor, limit, explain: true };
        const page = await storage.query(request, call);
        return { ...page, items: page.entries.map(valueItem) };
      }}
      count={async (filter, call) => storage.count({ namespace, filter: await valueFilter(filter) }, call)}
      empty={<Empty command={`meshstore kv set KEY 1 -n ${shellQuote(namespace)}`}>There are no values yet.</Empty>}
      onStale={onStale}
    />
  );
}
