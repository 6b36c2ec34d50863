// How large collections and namespaces are, and how fast collections grow.

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Empty, Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { bytes, count, duration, pluralize } from '../../format';
import type { Collection } from '../../generated/meshstore/v1/broker_pb';
import { Insight, type CollectionSize, type PastSize } from '../../generated/meshstore/v1/insight_pb';
import { Storage, type NamespaceInfo } from '../../generated/meshstore/v1/storage_pb';
import { allPages, client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { DAY_MS, growsForEver, growth } from './analysis';
import { CollectionLink } from './Collections';
import { NamespaceLink } from './Namespaces';

const MAX_ROWS = 100;

type SizedCollection = Collection & { size: CollectionSize };

/** All collections that the user may read. */
export function allSizes(call: { signal: AbortSignal }): Promise<SizedCollection[]> {
  return allPages(async (cursor) => {
    const { sizes, nextCursor } = await client(Insight).listSizes({ page: { cursor, limit: 1_000 } }, call);
    return { items: sizes.flatMap((size) => (size.collection ? [{ ...size.collection, size }] : [])), nextCursor };
  });
}

function allNamespaces(call: { signal: AbortSignal }): Promise<NamespaceInfo[]> {
  return allPages(async (cursor) => {
    const { namespaces, nextCursor } = await client(Storage).listNamespaces({ page: { cursor, limit: 1_000 } }, call);
    return { items: namespaces, nextCursor };
  });
}

function growthColumn(
  title: string,
  past: (size: CollectionSize) => PastSize | undefined,
  spanMs: bigint,
): Column<SizedCollection> {
  const growthOf = (row: SizedCollection): ReturnType<typeof growth> | undefined => {
    const then = past(row.size);
    return then && growth(row, then, spanMs);
  };
  const sign = (number: bigint): string => (number > 0n ? '+' : '');
  const cell = (row: SizedCollection): JSX.Element | string => {
    const by = growthOf(row);
    if (!by) return <span class="quiet">not known yet</span>;
    return `${sign(by.documents)}${count(by.documents)} (${sign(by.bytes)}${bytes(by.bytes)})`;
  };
  return { title, cell, sortBy: (row) => growthOf(row)?.bytes ?? 0n, isNumber: true };
}

const COLLECTION_COLUMNS: Column<SizedCollection>[] = [
  { title: 'Collection', cell: ({ name }) => <CollectionLink name={name} />, sortBy: ({ name }) => name },
  {
    title: 'Documents',
    cell: ({ documents }) => count(documents),
    sortBy: ({ documents }) => documents,
    isNumber: true,
  },
  growthColumn('Growth a day', ({ dayAgo }) => dayAgo, DAY_MS),
  growthColumn('Growth a week', ({ weekAgo }) => weekAgo, 7n * DAY_MS),
  {
    title: 'Kept',
    cell: ({ size, settings }) => {
      const spans = [
        size.keptMs && duration(size.keptMs),
        settings?.ttlMs && `${duration(settings.ttlMs)} after a write`,
      ];
      return spans.filter(Boolean).join(', or ') || 'forever';
    },
  },
];

const NAMESPACE_COLUMNS: Column<NamespaceInfo>[] = [
  { title: 'Namespace', cell: ({ name }) => <NamespaceLink name={name} />, sortBy: ({ name }) => name },
  { title: 'Values', cell: ({ entries }) => count(entries), sortBy: ({ entries }) => entries, isNumber: true },
];

/** A table of the largest rows. A column with a bar for the size is inserted after the first of `columns`. */
function BySize<Row extends { bytes: bigint }>(props: {
  noun: string;
  rows: Row[];
  columns: Column<Row>[];
}): JSX.Element {
  const { noun, rows, columns } = props;
  if (rows.length === 0) return <Empty>There are no {noun}s that you may read.</Empty>;
  const largest = rows.toSorted((one, other) => Number(other.bytes - one.bytes)).slice(0, MAX_ROWS);
  const total = rows.reduce((all, row) => all + row.bytes, 0n);
  const size: Column<Row> = {
    title: 'Size',
    sortBy: (row) => row.bytes,
    cell: (row) => (
      <div class="data-size" title={pluralize(row.bytes, 'byte')}>
        {bytes(row.bytes)}
        <div class="data-bar">
          <div style={{ width: `${(100 * Number(row.bytes)) / Number(total || 1n)}%` }} />
        </div>
      </div>
    ),
  };
  return (
    <>
      <p class="quiet">
        {bytes(total)} in {pluralize(rows.length, noun)}.{' '}
        {rows.length > MAX_ROWS && `These are the ${MAX_ROWS} largest.`}
      </p>
      <Table label={`Sizes of ${noun}s`} columns={columns.toSpliced(1, 0, size)} rows={largest} />
    </>
  );
}

function CollectionSizes({ rows }: { rows: SizedCollection[] }): JSX.Element {
  const growing = rows.filter(({ size }) => growsForEver(size));
  return (
    <>
      {growing.map(({ name }) => (
        <Notice
          key={name}
          tone="warning"
          title={`${name} grows fast, and its documents are kept forever`}
          command={`meshstore data retention set ${name} --after 365d --archive`}
        />
      ))}
      <BySize noun="collection" rows={rows} columns={COLLECTION_COLUMNS} />
      {rows.some(({ size }) => !size.dayAgo) && (
        <p class="quiet">Sizes are recorded daily, so growth is shown from the second day on.</p>
      )}
    </>
  );
}

export function Sizes(): JSX.Element {
  const collections = useRead(allSizes, []);
  const namespaces = useRead(allNamespaces, []);
  return (
    <>
      <h2>Collections</h2>
      <Loaded read={collections}>{(rows) => <CollectionSizes rows={rows} />}</Loaded>
      <h2>Namespaces</h2>
      <Loaded read={namespaces}>{(rows) => <BySize noun="namespace" rows={rows} columns={NAMESPACE_COLUMNS} />}</Loaded>
    </>
  );
}
