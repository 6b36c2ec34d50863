// Items page by page, as a table or as JSON, with their downloads. Reads are audited, so a page is read once, and again only
// when the user asks for it. What the user changes is put into the shown page, which stays where it is.

import type { ComponentChildren, JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';

import { Paged } from '../../components/Paged';
import { pluralize, time } from '../../format';
import { currentRoute, hrefWithQuery } from '../../shell/route';
import { Actions } from './Actions';
import { Brief, WholeContent } from './Content';
import { download } from './download';
import type { Item, ItemPage, Source } from './items';
import { ItemTable } from './ItemTable';

interface ListingProps {
  source: Source;
  queryKey: unknown[];
  fetcher: (cursor: string, call: { signal: AbortSignal }) => Promise<ItemPage>;
  /** Shown instead of a page without items. */
  empty: ComponentChildren;
  /** Above each page. */
  above?: (page: ItemPage) => ComponentChildren;
  /** The user has changed something, or asks for fresh data. */
  onStale?: () => void;
}

/** The items that the user has edited or deleted, by key. They override the page that was read. */
type Overrides = Map<string, { item: Item; isDeleted: boolean }>;

export function Listing(props: ListingProps): JSX.Element {
  const [overrides, setOverrides] = useState<Overrides>(new Map());
  const override = (item: Item, isDeleted: boolean): void => {
    setOverrides((last) => new Map(last).set(item.key, { item, isDeleted }));
    props.onStale?.();
  };
  return (
    <Paged queryKey={props.queryKey} fetcher={props.fetcher}>
      {(page, restart) => <Page {...props} page={page} overrides={overrides} override={override} restart={restart} />}
    </Paged>
  );
}

interface PageProps extends ListingProps {
  page: ItemPage;
  overrides: Overrides;
  override: (item: Item, isDeleted: boolean) => void;
  restart: () => void;
}

function Page({ source, page, overrides, override, restart, above, empty, onStale }: PageProps): JSX.Element {
  const newest = (item: Item): Item => {
    const other = overrides.get(item.key)?.item;
    return other && other.revision >= item.revision ? other : item;
  };
  const items = useMemo(() => page.items.map(newest), [page, overrides]);
  const isDeleted = (item: Item): boolean =>
    overrides.get(item.key)?.item === item && !!overrides.get(item.key)?.isDeleted;
  const actions = (item: Item): JSX.Element => (
    <Actions
      source={source}
      item={item}
      isDeleted={isDeleted(item)}
      onNewer={(newer) => override(newer, false)}
      onDeleted={(last) => override(last, true)}
    />
  );
  const refresh = (): void => {
    restart();
    onStale?.();
  };
  const isJson = currentRoute.value.query.get('view') === 'json';
  return (
    <>
      {above?.(page)}
      <Tools source={source} items={items.filter((item) => !isDeleted(item))} isJson={isJson} refresh={refresh} />
      {items.length === 0 && empty}
      {items.length > 0 && !isJson && (
        <ItemTable source={source} items={items} isDeleted={isDeleted} actions={actions} />
      )}
      {isJson &&
        items.map((item) => (
          <Card key={item.key} item={item} isDeleted={isDeleted(item)}>
            {actions(item)}
          </Card>
        ))}
    </>
  );
}

function Tools(props: { source: Source; items: Item[]; isJson: boolean; refresh: () => void }): JSX.Element {
  const { source, items, isJson, refresh } = props;
  return (
    <div class="row apart">
      <div class="row">
        <nav class="data-switch" aria-label="View">
          <a href={hrefWithQuery({ view: undefined })} aria-current={!isJson}>
            Table
          </a>
          <a href={hrefWithQuery({ view: 'json' })} aria-current={isJson}>
            JSON
          </a>
        </nav>
        <span class="quiet" role="status">
          {pluralize(items.length, source.noun)} on this page
        </span>
      </div>
      <div class="row">
        {items.length > 0 && <button onClick={() => download(source, items, 'json')}>Download JSON</button>}
        {items.length > 0 && <button onClick={() => download(source, items, 'csv')}>Download CSV</button>}
        <button onClick={refresh}>Refresh</button>
      </div>
    </div>
  );
}

function Card(props: { item: Item; isDeleted: boolean; children: ComponentChildren }): JSX.Element {
  const { key, envelope, version, revision, updatedAtMs, content } = props.item;
  return (
    <article class={props.isDeleted ? 'card data-card data-deleted' : 'card data-card'} aria-label={key}>
      <div class="row">
        <code class="data-key">{key}</code>
        {envelope?.map(([name, json]) => (
          <span key={name}>
            <span class="quiet">{name}</span> <Brief json={json} />
          </span>
        ))}
        <span class="quiet">{`version ${version}, changed ${time(updatedAtMs)} at revision ${revision}`}</span>
        {props.children}
      </div>
      <WholeContent content={content} />
    </article>
  );
}
