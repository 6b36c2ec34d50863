// A page of items as a table. The node sorts them, so a heading changes the address, which the shared table cannot do.

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import { counted, time } from '../../parts/format';
import { go, linkHere, route } from '../../shell/route';
import { Brief, BriefContent, shortened } from './Content';
import { grid, type GridColumn, type Item, type Source } from './items';
import { pathPart, plain, typeOf } from './json';
import { orderOf, written } from './notation';

const MOST_COLUMNS = 30;

/** The field whose heading was just pressed. The sorted table is a new one, and its heading takes the focus back. */
let pressed: string | undefined;

interface ItemTableProps {
  source: Source;
  items: Item[];
  isDeleted: (item: Item) => boolean;
  actions: (item: Item) => ComponentChildren;
}

export function ItemTable({ source, items, isDeleted, actions }: ItemTableProps): JSX.Element {
  const all = useMemo(() => grid(source, items), [items]);
  const columns = all.slice(0, MOST_COLUMNS).map((column) => {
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
                <Heading key={index} column={column} align={column.align} isSortable={source.spreads} />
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
      {all.length > MOST_COLUMNS && (
        <p class="quiet">
          The table leaves out {counted(all.length - MOST_COLUMNS, 'field')}. The JSON view and the downloads have all.
        </p>
      )}
    </>
  );
}

function Heading(props: { column: GridColumn; align?: string; isSortable?: boolean }): JSX.Element {
  const { title, part } = props.column;
  const field = part === 'member' ? pathPart(title) : title;
  const [first] = orderOf(route.value.query.get('sort') ?? '');
  const direction = first?.field === field ? (first.descending ? 'descending' : 'ascending') : undefined;
  const next = direction === 'descending' ? '' : written([{ field, descending: direction === 'ascending' }]);
  // A name with a comma, or a sign in front, cannot be written in a sort order.
  const isSortable = props.isSortable && orderOf(field)[0]?.field === field;
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (pressed !== field) return;
    pressed = undefined;
    if (document.activeElement === document.body) button.current?.focus();
  }, []);
  const sort = (): void => {
    pressed = field;
    go(linkHere({ sort: next }));
  };
  const name = title.trim() ? shortened(title) : `"${title}"`;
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
  if (column.part === 'envelope' && typeOf(json) === 'string') {
    return <a href={linkHere({ [column.title]: plain(json) })}>{plain(json)}</a>;
  }
  return <Brief json={json} />;
}
