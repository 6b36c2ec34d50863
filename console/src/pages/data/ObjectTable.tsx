// A table of JSON objects that are not stored: the results of a pipeline, or the preview of a file.

import type { JSX } from 'preact';

import { Table, type Column } from '../../components/Table';
import { pluralize } from '../../format';
import { Brief, truncate } from './Content';
import { MAX_COLUMNS } from './items';
import { members, typeOf } from './json';

/** Objects that are nested more deeply get no columns of their own. */
const MAX_DEPTH = 4;

/** A column with the JSON text of each row; an empty string where a row lacks the member. */
interface FlatColumn {
  path: string[];
  values: string[];
}

/**
 * One column per member, in order of first appearance. A member that is always an object is flattened into its own
 * members.
 */
function flatColumns(objects: string[], parent: string[] = []): FlatColumn[] {
  const rows = objects.map(members);
  return [...new Set(rows.flatMap((row) => [...row.keys()]))].flatMap((name) => {
    const path = [...parent, name];
    const values = rows.map((row) => row.get(name) ?? '');
    const isSplit = path.length < MAX_DEPTH && values.every((json) => !json || /^\{\s*"/.test(json));
    return isSplit ? flatColumns(values, path) : [{ path, values }];
  });
}

export function ObjectTable({ label, objects }: { label: string; objects: string[] }): JSX.Element {
  const all = flatColumns(objects);
  const columns = all.slice(0, MAX_COLUMNS).map(({ path, values }): Column<number> => ({
    title: truncate(path.join('.')),
    isNumber: values.filter(Boolean).every((json) => ['number', 'null'].includes(typeOf(json))),
    cell: (row) => values[row] && <Brief json={values[row]} />,
  }));
  return (
    <div class="stack data-objects">
      <Table label={label} columns={columns} rows={[...objects.keys()]} />
      {all.length > MAX_COLUMNS && (
        <p class="quiet">The table leaves out {pluralize(all.length - MAX_COLUMNS, 'field')}.</p>
      )}
    </div>
  );
}
