// The list of contracts, and the search in them.

import type { JSX } from 'preact';

import { FilterForm } from '../../components/FilterForm';
import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { pluralize, time } from '../../format';
import { useRead } from '../../shell/read';
import type { Route } from '../../shell/route';
import { member, text } from './document';
import { list, search, type Contract, type Hit } from './items';
import { ContractLink, STATUSES, Status, spaced } from './labels';

/** The maximum number of search hits that the node returns. */
const MAX_HITS = 100;

const COLUMNS: Column<Contract>[] = [
  { title: 'Contract', cell: ({ id, name }) => <ContractLink id={id} name={name} /> },
  { title: 'Version', cell: ({ version }) => version },
  { title: 'Status', cell: ({ status }) => <Status status={status} /> },
  { title: 'Team', cell: ({ owner }) => owner },
  { title: 'Purpose', cell: ({ document }) => truncate(text(member(document, 'description'), 'purpose')) },
  { title: 'Changed', cell: (contract) => <time>{time(contract.updated_at_ms)}</time> },
];

const HIT_COLUMNS: Column<Hit>[] = [
  { title: 'Contract', cell: (hit) => <ContractLink id={hit.contract_id} name={hit.contract_name} /> },
  { title: 'Version', cell: ({ version }) => version },
  { title: 'Status', cell: ({ status }) => <Status status={status} /> },
  { title: 'Id', cell: (hit) => <code>{hit.contract_id}</code> },
];

function truncate(words: string): string {
  return words.length > 160 ? `${words.slice(0, 160)}…` : words;
}

export function Contracts(route: Route): JSX.Element {
  const parameter = (name: string): string | undefined => route.query.get(name) || undefined;
  const words = parameter('words');
  const personal = parameter('personal');
  const filter = { status: parameter('status'), owner: parameter('team'), has_pii: personal && personal === 'yes' };
  return (
    <>
      <FilterForm route={route} verb="Search">
        <label class="registry-words">
          Words
          <input name="words" type="search" placeholder={'customer "order number" -test'} />
        </label>
        <label>
          Team
          <input name="team" />
        </label>
        <label>
          Status
          <select name="status">
            <option value="">all</option>
            {STATUSES.map((status) => (
              <option key={status} value={status}>
                {spaced(status)}
              </option>
            ))}
          </select>
        </label>
        <label>
          Personal data
          <select name="personal">
            <option value="">with or without</option>
            <option value="yes">with</option>
            <option value="no">without</option>
          </select>
        </label>
      </FilterForm>
      {words ? (
        <Hits words={words} filter={filter} />
      ) : (
        <ContractList filter={filter} isFiltered={route.query.size > 0} />
      )}
    </>
  );
}

function ContractList({ filter, isFiltered }: { filter: object; isFiltered: boolean }): JSX.Element {
  return (
    <Paged queryKey={[filter]} fetcher={(cursor, call) => list('contracts', { filter, cursor }, call)}>
      {({ items, total }) => {
        if (total === 0n && isFiltered) return <Empty>No contract matches.</Empty>;
        if (total === 0n) {
          return (
            <Empty command="meshstore registry push orders.odcs.yaml">
              There are no contracts yet. A contract describes a table, topic or file, and what others may rely on.
            </Empty>
          );
        }
        return (
          <>
            <p class="quiet" role="status">
              {pluralize(total, 'contract')}, the newest first
            </p>
            <Table label="Contracts" columns={COLUMNS} rows={items} rowKey={({ id }) => id} />
          </>
        );
      }}
    </Paged>
  );
}

function Hits({ words, filter }: { words: string; filter: object }): JSX.Element {
  const read = useRead((call) => search(words, { filter, limit: MAX_HITS }, call), [words, filter]);
  return (
    <Loaded read={read}>
      {(hits) =>
        hits.length === 0 ? (
          <Empty>No contract matches.</Empty>
        ) : (
          <>
            <p class="quiet" role="status">
              {hits.length < MAX_HITS
                ? `${pluralize(hits.length, 'match', 'matches')}, the best first`
                : `The best ${MAX_HITS} matches`}
            </p>
            <Table label="Matches" columns={HIT_COLUMNS} rows={hits} rowKey={(hit) => hit.contract_id} />
          </>
        )
      }
    </Loaded>
  );
}
