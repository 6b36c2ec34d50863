// JSON objects that are not stored, as a table: the results of a pipeline, or the beginning of a file.

import type { JSX } from 'preact';

import { Table, type Column } from '../../components/Table';
import { pluralize } from '../../format';
import { Brief, truncate } from './Content';
import { joinPath } from './csv/escape';
import { flatColumns } from './csv/write';
import { MAX_COLUMNS } from './items';
import { typeOf } from './json';

export function ObjectTable({ label, objects }: { label: string; objects: string[] }): JSX.Element {
  const all = flatColumns(objects);
  const columns = all.slice(0, MAX_COLUMNS).map(({ path, values }): Column<number> => ({
    title: truncate(joinPath(path)),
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
