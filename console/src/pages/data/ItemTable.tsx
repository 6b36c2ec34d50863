// A page of items as a table. The node sorts them, so a click on a heading changes the URL, which `Table` cannot do.

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import { pluralize, time } from '../../format';
import { hrefWithQuery, navigate } from '../../shell/route';
import { Brief, BriefContent, truncate } from './Content';
import { MAX_COLUMNS, gridColumns, type GridColumn, type Item, type Source } from './items';
import { pathPart, typeOf, unquote } from './json';
import { formatOrder, parseFieldList, type Order } from './querySyntax';

/** The field whose heading was just clicked. Sorting remounts the table, so the new heading must regain the focus. */
let fieldToRefocus: string | undefined;

interface ItemTableProps {
  source: Source;
  items: Item[];
  order?: Order[];
  isDeleted: (item: Item) => boolean;
  actions: (item: Item) => ComponentChildren;
}

export function ItemTable({ source, items, order, isDeleted, actions }: ItemTableProps): JSX.Element {
  const all = useMemo(() => gridColumns(source, items), [items]);
  const columns = all.slice(0, MAX_COLUMNS).map((column) => {
    const types = new Set(items.map((_, row) => typeOf(column.json(row) ?? 'null')));
    types.delete('null');
    return { ...column, align: types.size === 1 && types.has('number') ? 'number' : undefined };
  });
  return (
    <>
      <div class="table data-items" role="group" aria-label={source.name} tabIndex={0}>
        <table aria-label={source.name}>
          <thead>
            <tr>
              {columns.map((column, index) => (
                <Heading
                  key={index}
                  column={column}
                  align={column.align}
                  order={order}
                  isSortable={source.hasMemberColumns}
                />
              ))}
              <th scope="col">Changed</th>
              <th scope="col">
                <span class="unseen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {items.map((item, row) => (
              <tr key={item.key} class={isDeleted(item) ? 'data-deleted' : undefined}>
                {columns.map((column, index) => (
                  <td key={index} class={column.align}>
                    <Cell column={column} item={item} json={column.json(row)} />
                  </td>
                ))}
                <td class="quiet">{time(item.updatedAtMs)}</td>
                <td>{actions(item)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {all.length > MAX_COLUMNS && (
        <p class="quiet">
          The table leaves out {pluralize(all.length - MAX_COLUMNS, 'field')}. The JSON view and the downloads have all.
        </p>
      )}
    </>
  );
}

function Heading(props: { column: GridColumn; align?: string; order?: Order[]; isSortable?: boolean }): JSX.Element {
  const { title, part } = props.column;
  const field = part === 'member' ? pathPart(title) : title;
  const [first] = props.order ?? [];
  const direction = first?.field === field ? (first.descending ? 'descending' : 'ascending') : undefined;
  const next = direction === 'descending' ? '' : formatOrder([{ field, descending: direction === 'ascending' }]);
  // A name with a comma, or a sign or bracket in front, cannot be written in a sort order.
  const isSortable = props.isSortable && !/^[[{]/.test(field) && parseFieldList(field)[0]?.field === field;
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (fieldToRefocus !== field) return;
    fieldToRefocus = undefined;
    if (document.activeElement === document.body) button.current?.focus();
  }, []);
  const sort = (): void => {
    fieldToRefocus = field;
    navigate(hrefWithQuery({ sort: next }));
  };
  const name = title.trim() ? truncate(title) : `"${title}"`;
  return (
    <th scope="col" class={props.align} aria-sort={direction}>
      {isSortable ? (
        <button ref={button} onClick={sort}>
          {name}
        </button>
      ) : (
        name
      )}
    </th>
  );
}

function Cell({ column, item, json }: { column: GridColumn; item: Item; json?: string }): JSX.Element | null {
  if (json === undefined) return null;
  if (column.part === 'key') return <code title={item.key}>{item.key}</code>;
  if (column.part === 'content') return <BriefContent content={item.content} />;
  if (column.part === 'attribute' && typeOf(json) === 'string') {
    return <a href={hrefWithQuery({ [column.title]: unquote(json) })}>{unquote(json)}</a>;
  }
  return <Brief json={json} />;
}
