// A sortable table. For lists that the node sorts and paginates, leave `sortBy` unset on all columns.

import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

type SortValue = string | number | bigint;

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** Makes the column sortable. */
  sortBy?: (row: Row) => SortValue;
  isNumber?: boolean;
}

interface TableProps<Row> {
  /** The name for screen readers. */
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  /** Identifies a row, so that it keeps its focus and dialogs when the list changes. */
  rowKey?: (row: Row) => string;
}

interface Sorting {
  column: number;
  order: 'ascending' | 'descending';
}

export function Table<Row>({ label, columns, rows, rowKey }: TableProps<Row>): JSX.Element {
  const [sorting, setSorting] = useState<Sorting>();
  const sorted = [...rows.entries()];
  const sortValue = sorting && columns[sorting.column]?.sortBy;
  if (sortValue) {
    const sign = sorting.order === 'ascending' ? 1 : -1;
    sorted.sort(([, a], [, b]) => sign * compare(sortValue(a), sortValue(b)));
  }
  const heads = columns.map(({ title, sortBy, isNumber }, column) => {
    const order = sorting?.column === column ? sorting.order : undefined;
    const toggle = (): void => {
      // Text starts from A, and numbers from the largest. The second click reverses that, and the third ends the sort.
      const isText = rows.some((row) => typeof sortBy?.(row) === 'string');
      const orders = isText ? (['ascending', 'descending'] as const) : (['descending', 'ascending'] as const);
      const next = orders[order ? orders.indexOf(order) + 1 : 0];
      setSorting(next && { column, order: next });
    };
    return (
      <th key={column} scope="col" class={isNumber ? 'number' : undefined} aria-sort={order}>
        {sortBy ? <button onClick={toggle}>{title}</button> : title}
      </th>
    );
  });
  return (
    <div class="table" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>{heads}</tr>
        </thead>
        <tbody>
          {sorted.map(([position, row]) => (
            <tr key={rowKey?.(row) ?? position}>
              {columns.map(({ cell, isNumber }, index) => (
                <td key={index} class={isNumber ? 'number' : undefined}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function compare(a: SortValue, b: SortValue): number {
  return Number(a > b) - Number(a < b);
}
