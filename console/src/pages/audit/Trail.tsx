// The audit log: its operations, the newest first, and the filters that select them.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { FilterForm } from '../../components/FilterForm';
import { Badge, Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count, time } from '../../format';
import { Audit, AuditOutcome, type AuditedOperation } from '../../generated/meshstore/v1/audit_pb';
import { client, searchPage } from '../../shell/api';
import { hrefOf, hrefWithQuery, type Route } from '../../shell/route';
import { WRITE_OPERATIONS, OTHER_OPERATIONS, isChange, reasonOf } from './operations';

const PAGE_SIZE = 50;
/** A pseudo-operation that selects all writes. The node has no such filter, so it is applied here. */
const ALL_CHANGES = 'changes';

const OUTCOMES = new Map([
  ['done', AuditOutcome.DONE],
  ['refused', AuditOutcome.DENIED],
  ['failed', AuditOutcome.FAILED],
]);

const ALLOWED_BY = new Map([
  ['owner', 'as the owner'],
  ['grant', 'by a grant of the owner'],
  ['operator', 'as an operator'],
  ['role', 'by a rule'],
  ['reference', 'with a deleted document'],
]);

function parseEpochMs(text: string | null): bigint | undefined {
  const epochMs = Date.parse(text ?? '');
  return Number.isNaN(epochMs) ? undefined : BigInt(Math.max(epochMs, 0));
}

/** Whether a recorded filter contains this text, as it is or escaped as in a JSON string. */
function mentions(filter: string, text: string): boolean {
  return filter.includes(text) || filter.includes(JSON.stringify(text).slice(1, -1));
}

function fetchPage(
  query: URLSearchParams,
  cursor: string,
  call: { signal: AbortSignal },
): Promise<{ rows: AuditedOperation[]; nextCursor: string }> {
  const text = (name: string): string => query.get(name) ?? '';
  const onlyChanges = text('operation') === ALL_CHANGES;
  const filter = {
    sinceMs: parseEpochMs(query.get('since')),
    untilMs: parseEpochMs(query.get('until')),
    principal: text('principal'),
    service: text('service'),
    collection: text('collection'),
    operation: onlyChanges ? '' : text('operation'),
    outcome: OUTCOMES.get(text('outcome')),
    lastFirst: true,
  };
  const matches = (row: AuditedOperation): boolean =>
    (!onlyChanges || isChange(row.operation)) && mentions(row.filter, text('text'));
  return searchPage({
    cursor,
    pageSize: PAGE_SIZE,
    matches: onlyChanges || text('text') ? matches : undefined,
    list: async (page) => {
      const { operations, nextCursor } = await client(Audit).list({ ...filter, page }, call);
      return { items: operations, nextCursor };
    },
  });
}

export function Trail(route: Route): JSX.Element {
  const [reloads, setReloads] = useState(0);
  const { query } = route;
  return (
    <div class="stack audit-trail">
      <FilterForm route={route} verb="Show" onRepeat={() => setReloads(reloads + 1)}>
        <Fields />
      </FilterForm>
      {query.has('text') && (
        <p class="quiet">
          The trail has the filters of requests, not their documents. So an id finds the requests that name it, but no
          insert, and none that selected the document by another field.
        </p>
      )}
      <Paged queryKey={[String(query), reloads]} fetcher={(cursor, call) => fetchPage(query, cursor, call)}>
        {({ rows, nextCursor }) => {
          if (rows.length > 0) return <Table label="Operations" columns={COLUMNS} rows={rows} rowKey={recordId} />;
          if (nextCursor) return <Empty>Nothing matches in this part of the trail. “Next” looks further back.</Empty>;
          if (query.size > 0) return <Empty>No operation matches.</Empty>;
          return <Empty>Nothing is recorded yet. Operations on collections and on permissions appear here.</Empty>;
        }}
      </Paged>
    </div>
  );
}

function Fields(): JSX.Element {
  return (
    <>
      <label>
        Who
        <input name="principal" placeholder="person/ada" />
      </label>
      <label>
        For service
        <input name="service" placeholder="shop" />
      </label>
      <label>
        Collection
        <input name="collection" placeholder="shop.orders" />
      </label>
      <label>
        Id or text in filter
        <input name="text" placeholder="order-17" />
      </label>
      <label>
        Operation
        <select name="operation">
          <option value="">all</option>
          <option value={ALL_CHANGES}>all changes</option>
          {Object.entries({ ...WRITE_OPERATIONS, ...OTHER_OPERATIONS }).map(([group, names]) => (
            <optgroup key={group} label={group}>
              {names.map((name) => (
                <option key={name}>{name}</option>
              ))}
            </optgroup>
          ))}
        </select>
      </label>
      <label>
        Outcome
        <select name="outcome">
          <option value="">all</option>
          {[...OUTCOMES.keys()].map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <label>
        Since
        <input name="since" type="datetime-local" />
      </label>
      <label>
        Before
        <input name="until" type="datetime-local" />
      </label>
    </>
  );
}

function recordId({ recorded, ordinal, part }: AuditedOperation): string {
  return `${recorded}.${ordinal}.${part}`;
}

/** Renders a value as a link that filters the operations by it. */
function filterLink(name: string, value: string): JSX.Element | null {
  if (!value) return null;
  return (
    <a class="narrows" href={hrefWithQuery({ [name]: value })}>
      {value}
    </a>
  );
}

const COLUMNS: Column<AuditedOperation>[] = [
  { title: 'When', cell: ({ atMs }) => time(atMs) },
  {
    title: 'Who',
    cell: ({ principal, service }) => (
      <>
        {filterLink('principal', principal)}
        {service && principal !== `service/${service}` && <div class="quiet">for {service}</div>}
      </>
    ),
  },
  {
    title: 'Did',
    cell: (row) => (isChange(row.operation) && row.count > 0n ? <strong>{row.operation}</strong> : row.operation),
  },
  { title: 'Collection', cell: ({ collection }) => filterLink('collection', collection) },
  {
    title: 'Count',
    isNumber: true,
    cell: (row) => (row.outcome === AuditOutcome.DONE || row.count > 0n) && count(row.count),
  },
  { title: 'Outcome', cell: (row) => <Outcome row={row} /> },
  { title: 'Details', cell: (row) => <Details row={row} /> },
];

function Outcome({ row }: { row: AuditedOperation }): JSX.Element {
  if (row.outcome === AuditOutcome.DENIED) return <Refusal row={row} />;
  const isDone = row.outcome === AuditOutcome.DONE;
  return (
    <>
      <Badge tone={isDone ? 'good' : 'warning'}>{isDone ? 'done' : 'failed'}</Badge>{' '}
      <span class="quiet">{isDone ? (ALLOWED_BY.get(row.allowedBy) ?? row.allowedBy) : 'nothing changed'}</span>
    </>
  );
}

function Refusal({ row }: { row: AuditedOperation }): JSX.Element {
  const { needed, remark } = reasonOf(row);
  // Rules do not apply to unauthenticated callers.
  const hasRules = /^(person|service)\//.test(row.principal);
  return (
    <>
      <Badge tone="bad">refused</Badge>{' '}
      {needed && hasRules && (
        <>
          <a href={hrefOf(['grants', 'why'], { principal: row.principal, needed })}>Why?</a>
          <div>
            needs <code>{needed}</code>
          </div>
        </>
      )}
      {remark && <div class="quiet">{remark}</div>}
    </>
  );
}

function Details({ row }: { row: AuditedOperation }): JSX.Element {
  return (
    <details>
      <summary>{row.filter ? <code>{row.filter}</code> : <span class="quiet">no filter</span>}</summary>
      <dl class="facts">
        <dt>Record</dt>
        <dd>{recordId(row)}</dd>
        <dt>Revision</dt>
        <dd>{count(row.revision)}</dd>
        <dt>Trace id</dt>
        <dd>{row.request ? <code>{row.request}</code> : 'not known'}</dd>
      </dl>
    </details>
  );
}
