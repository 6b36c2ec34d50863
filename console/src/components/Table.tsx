// A sortable table. For lists that the node sorts and paginates, leave `sortBy` unset on all columns.

import { createTable, getCoreRowModel, getSortedRowModel, type SortingState } from '@tanstack/table-core';
import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** Makes the column sortable. */
  sortBy?: (row: Row) => string | number | bigint;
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

export function Table<Row>({ label, columns, rows, rowKey }: TableProps<Row>): JSX.Element {
  const [sorting, setSorting] = useState<SortingState>([]);
  const table = createTable<Row>({
    data: rows,
    columns: columns.map(({ sortBy }, index) => ({ id: String(index), accessorFn: sortBy, sortingFn: 'basic' })),
    getRowId: rowKey,
    state: { sorting, columnPinning: {} },
    onSortingChange: setSorting,
    onStateChange: () => undefined,
    autoResetAll: false,
    getCoreRowModel: getCoreRowModel(),
    getSortedRowModel: getSortedRowModel(),
    renderFallbackValue: null,
  });
  const heads = columns.map(({ title, sortBy, isNumber }, index) => {
    const column = table.getColumn(String(index));
    const order = column?.getIsSorted();
    const sort = order ? (order === 'asc' ? 'ascending' : 'descending') : undefined;
    return (
      <th key={index} scope="col" class={isNumber ? 'number' : undefined} aria-sort={sort}>
        {sortBy ? <button onClick={() => column?.toggleSorting()}>{title}</button> : title}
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
          {table.getRowModel().rows.map(({ id, original }) => (
            <tr key={id}>
              {columns.map(({ cell, isNumber }, index) => (
                <td key={index} class={isNumber ? 'number' : undefined}>
                  {cell(original)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
