// Slow queries and the index advisor: the queries that took the most time on all nodes, and the indexes that they lack.

import { ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Badge, Empty, Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { count, duration, pluralize, shellQuote, time } from '../../format';
import { Broker, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { Insight, type ShowQueriesResponse } from '../../generated/meshstore/v1/insight_pb';
import { client } from '../../shell/api';
import { currentNode, fetchNode } from '../../shell/nodes';
import { useRead, type Read } from '../../shell/read';
import {
  examinedPerResult,
  hasIndexFor,
  p99Us,
  shapesOf,
  suggestions,
  unusedIndexName,
  type Shape,
  type Suggestion,
} from './analysis';
import { CollectionLink } from './Collections';
import { formatOrder } from './querySyntax';
import { IndexState } from './Schema';
import { allSizes } from './Sizes';

const MAX_ROWS = 100;
const MAX_SUGGESTIONS = 9;
const TIMEOUT_MS = 10_000;
const BUILD_CHECK_MS = 1_000;

interface Statistics {
  responses: ShowQueriesResponse[];
  failures: { nodeId: string; reason: string }[];
}

/** Fetches from all nodes, since each knows only its own queries. Only a failure of the current node is an error. */
async function fetchStatistics({ signal }: { signal: AbortSignal }): Promise<Statistics> {
  const others = currentNode.value?.consoles.filter(({ nodeId }) => nodeId !== currentNode.value?.nodeId) ?? [];
  const statistics: Statistics = { responses: [await client(Insight).showQueries({}, { signal })], failures: [] };
  const requests = others.map(async ({ nodeId, url }) => {
    try {
      const node = await fetchNode(url, TIMEOUT_MS);
      statistics.responses.push(await client(Insight, node).showQueries({}, { signal, timeoutMs: TIMEOUT_MS }));
    } catch (thrown) {
      statistics.failures.push({
        nodeId,
        reason: thrown instanceof ConnectError ? thrown.rawMessage : 'it does not respond',
      });
    }
  });
  await Promise.all(requests);
  return statistics;
}

function FoundBy({ shape: { scans, calls, index } }: { shape: Shape }): JSX.Element {
  if (scans === 0n) return <>{index || 'ids'}</>;
  return <Badge>{scans === calls ? 'no index' : `no index in ${count(scans)} of ${count(calls)}`}</Badge>;
}

function timeColumn(title: string, us: (shape: Shape) => number): Column<Shape> {
  return { title, cell: (shape) => duration(us(shape) / 1_000), sortBy: us, isNumber: true };
}

const COLUMNS: Column<Shape>[] = [
  {
    title: 'Query',
    cell: ({ operation, collection, filter, sort }) => (
      <div class="data-shape">
        {operation} in <CollectionLink name={collection} />
        <div>
          {filter && <code>{filter} </code>}
          {sort && <span class="quiet">sorted by {sort}</span>}
        </div>
      </div>
    ),
  },
  { title: 'Calls', cell: ({ calls }) => count(calls), sortBy: ({ calls }) => calls, isNumber: true },
  timeColumn('Total', ({ totalUs }) => Number(totalUs)),
  timeColumn('Mean', ({ totalUs, calls }) => Number(totalUs) / Number(calls || 1n)),
  timeColumn('99% within', p99Us),
  timeColumn('Slowest', ({ maxUs }) => Number(maxUs)),
  {
    title: 'Read per result',
    cell: (shape) => `${count(examinedPerResult(shape))}${shape.returned ? '' : ' (no results)'}`,
    sortBy: examinedPerResult,
    isNumber: true,
  },
  { title: 'Found by', cell: (shape) => <FoundBy shape={shape} /> },
];

export function SlowQueries(): JSX.Element {
  const statistics = useRead(fetchStatistics, []);
  const sizes = useRead(allSizes, []);
  const refresh = (): void => {
    statistics.reload();
    sizes.reload();
  };
  return (
    <Loaded read={statistics}>
      {({ responses, failures }) => {
        const shapes = shapesOf(responses);
        const sinceMs = Math.min(...responses.map((response) => Number(response.sinceMs)));
        return (
          <>
            {failures.map(({ nodeId, reason }) => (
              <Notice key={nodeId} tone="warning" title={`The queries of node ${nodeId} are missing`}>
                Reason: {reason}.
              </Notice>
            ))}
            {shapes.length > 0 && <Suggestions shapes={shapes} sizes={sizes} />}
            <div class="row apart">
              <h2>Queries that took the most time</h2>
              <button onClick={refresh}>Refresh</button>
            </div>
            <p class="quiet">
              On {pluralize(responses.length, 'node')}, each since its start, the first since {time(sinceMs)}. Queries
              that differ only in their values count as one.{' '}
              {(shapes.length > MAX_ROWS || responses.some(({ forgotten }) => forgotten)) && 'Minor ones are left out.'}
            </p>
            {shapes.length > 0 ? (
              <Table label="Queries" columns={COLUMNS} rows={shapes.slice(0, MAX_ROWS)} />
            ) : (
              <Empty>There were no queries in collections that you administer.</Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function Suggestions({ shapes, sizes }: { shapes: Shape[]; sizes: Read<Collection[]> }): JSX.Element {
  // The indexes that were created here stay listed, to show the progress of their builds.
  const [created, setCreated] = useState<{ collection: string; name: string }[]>([]);
  const states = created.flatMap(({ collection, name }) => {
    const { indexes } = sizes.value?.find((one) => one.name === collection) ?? {};
    const status = indexes?.find(({ index }) => index?.name === name);
    return status ? [{ collection, name, status }] : [];
  });
  useEffect(() => {
    if (states.every(({ status }) => status.ready || status.failed)) return undefined;
    const timer = setTimeout(sizes.reload, BUILD_CHECK_MS);
    return () => clearTimeout(timer);
  }, [sizes.value]);
  const onCreated = (collection: string, name: string): void => {
    setCreated((last) => [...last, { collection, name }]);
    sizes.reload();
  };
  return (
    <>
      <h2>Suggested indexes</h2>
      {states.map(({ collection, name, status }) => (
        <p key={`${collection} ${name}`} role="status">
          The new index <code>{name}</code> of <CollectionLink name={collection} />: <IndexState status={status} />
        </p>
      ))}
      <Loaded read={sizes}>
        {(collections) => {
          const all = suggestions(shapes, collections);
          if (all.length === 0) return <p class="quiet">No query lacks an index.</p>;
          return (
            <>
              <div class="data-suggestions">
                {all.slice(0, MAX_SUGGESTIONS).map((one) => (
                  <SuggestionCard
                    key={`${one.collection.name} ${formatOrder(one.fields)}`}
                    {...one}
                    onCreated={onCreated}
                  />
                ))}
              </div>
              {all.length > MAX_SUGGESTIONS && <p class="quiet">These are the most useful of {all.length}.</p>}
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function SuggestionCard(props: Suggestion & { onCreated: (collection: string, name: string) => void }): JSX.Element {
  const { fields, reason, onCreated } = props;
  const collection = props.collection.name;
  const fieldNames = fields.map(({ field }) => field).join(' and ');
  const create = async (): Promise<void> => {
    // Declaring would bring back a collection that was dropped meanwhile, so it is looked up first.
    const now = (await client(Broker).showCollection({ collection })).collection ?? props.collection;
    const { name } = unusedIndexName(now, fields);
    const request = { collection, indexes: { indexes: [{ name, fields }] } };
    if (!hasIndexFor(now, fields)) await client(Broker).requestCollection(request);
    onCreated(collection, name);
  };
  return (
    <article class="card data-suggestion" aria-label={`Index on ${fieldNames} in ${collection}`}>
      <div>
        <h3>
          On {fieldNames} in <CollectionLink name={collection} />
        </h3>
        <p>{reason}</p>
        {unusedIndexName(props.collection, fields).isUsual && (
          <code class="command">{`meshstore broker declare ${collection} --index=${shellQuote(formatOrder(fields))}`}</code>
        )}
      </div>
      <ChangeButton
        label="Create the index"
        title={`Create an index on ${fieldNames} in ${collection}?`}
        verb="Create"
        send={create}
      >
        <p>
          It is built in the background, and queries use it once it is complete. It takes space, and makes each write to
          the collection a little slower. The other indexes stay.
        </p>
        <p class="quiet">
          If the service has a manifest, add the index there, too: applying a manifest drops all others.
        </p>
      </ChangeButton>
    </article>
  );
}
