// The table that the lists under the map share.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { count } from '../../format';

const INITIAL_ROWS = 50;

export interface ListingProps<Row> {
  label: string;
  rows: Row[];
  columns: (Column<Row> | false)[];
  rowKey: (row: Row) => string;
  /** The text of a row that the search matches against. */
  searchText: (row: Row) => string;
}

/** A searchable table that shows more rows on demand. It is sortable only once all its rows are shown. */
export function Listing<Row>({ label, rows, columns, rowKey, searchText }: ListingProps<Row>): JSX.Element {
  const [search, setSearch] = useState('');
  const [limit, setLimit] = useState(INITIAL_ROWS);
  const found = rows.filter((row) => searchText(row).toLowerCase().includes(search.trim().toLowerCase()));
  const isTruncated = found.length > limit;
  const shown = columns
    .filter((column) => column !== false)
    .map((each) => (isTruncated ? { ...each, sortBy: undefined } : each));
  return (
    <>
      <div class="row apart">
        <input
          type="search"
          aria-label={`Search: ${label}`}
          placeholder="Search"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
        <span class="quiet" role="status">
          {count(Math.min(found.length, limit))} of {count(rows.length)} shown
        </span>
      </div>
      {found.length > 0 ? (
        <Table label={label} columns={shown} rows={found.slice(0, limit)} rowKey={rowKey} />
      ) : (
        <Empty>Nothing matches “{search}”.</Empty>
      )}
      {isTruncated && (
        <div class="row end">
          <button onClick={() => setLimit(limit * 4)}>Show more</button>
        </div>
      )}
    </>
  );
}
