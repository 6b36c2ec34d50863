// A paginated list of items, as a table or as JSON, with downloads. Reads are audited, so a page is read once, and
// reloaded only on request. The user's edits are applied to the displayed page in place.

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';

import { Notice } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { pluralize, time } from '../../format';
import { currentRoute, hrefWithQuery } from '../../shell/route';
import { Actions } from './Actions';
import { Brief, WholeContent } from './Content';
import { NewItem } from './Create';
import { Downloads } from './Downloads';
import { itemJson, type Item, type ItemPage, type PageRequest, type Source } from './items';
import { ItemTable } from './ItemTable';

const PAGE_SIZE = 50;
const DOWNLOAD_PAGE_SIZE = 1_000;

/** Reports that items were added: a summary, and the reasons why any others were rejected. */
export type OnAdded = (summary: string, refusals?: string[]) => void;

interface ListingProps {
  source: Source;
  queryKey: unknown[];
  fetcher: (request: PageRequest, call: { signal: AbortSignal }) => Promise<ItemPage>;
  /** Shown instead of a page without items. */
  empty: ComponentChildren;
  /** Rendered above each page. */
  above?: (page: ItemPage) => ComponentChildren;
  /** More buttons that add items. */
  addButtons?: (onAdded: OnAdded) => ComponentChildren;
  /** Called when the user has changed something or requests a refresh. */
  onStale?: () => void;
}

/** The items that the user has edited or deleted, by key. They override the page that was read. */
type Overrides = Map<string, { item: Item; isDeleted: boolean }>;

export function Listing(props: ListingProps): JSX.Element {
  const [overrides, setOverrides] = useState<Overrides>(new Map());
  const [added, setAdded] = useState<AddedProps>();
  // Both belong to one query: another may select other fields, or fail.
  useLayoutEffect(() => {
    setOverrides(new Map());
    setAdded(undefined);
  }, [JSON.stringify(props.queryKey)]);
  const override = (item: Item, isDeleted: boolean): void => {
    setAdded(undefined);
    setOverrides((last) => new Map(last).set(item.key, { item, isDeleted }));
    props.onStale?.();
  };
  const [reloads, setReloads] = useState(0);
  const reload = (news?: AddedProps): void => {
    setAdded(news);
    setReloads((last) => last + 1);
    props.onStale?.();
  };
  return (
    <>
      <Tools
        {...props}
        onAdded={(summary, refusals = []) => reload({ summary, refusals })}
        refresh={() => reload()}
        onUse={() => setAdded(undefined)}
      />
      {added && <Added {...added} />}
      <Paged
        queryKey={[...props.queryKey, reloads]}
        fetcher={(cursor, call) => props.fetcher({ cursor, limit: PAGE_SIZE }, call)}
      >
        {(page) => <Page {...props} page={page} overrides={overrides} override={override} />}
      </Paged>
    </>
  );
}

const showsJson = (): boolean => currentRoute.value.query.get('view') === 'json';

interface AddedProps {
  summary: string;
  refusals: string[];
}

function Added({ summary, refusals }: AddedProps): JSX.Element {
  return (
    <Notice tone={refusals.length > 0 ? 'warning' : 'good'} title={summary}>
      {refusals.length > 0 && (
        <pre class="data-refusals" tabIndex={0}>
          {refusals.join('\n')}
        </pre>
      )}
    </Notice>
  );
}

interface PageProps extends ListingProps {
  page: ItemPage;
  overrides: Overrides;
  override: (item: Item, isDeleted: boolean) => void;
}

function Page({ source, page, overrides, override, above, empty }: PageProps): JSX.Element {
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
  const isJson = showsJson();
  const remaining = items.filter((item) => !isDeleted(item));
  return (
    <>
      {above?.(page)}
      {items.length === 0 && empty}
      {items.length > 0 && !isJson && (
        <ItemTable source={source} items={items} order={page.order} isDeleted={isDeleted} actions={actions} />
      )}
      {isJson &&
        items.map((item) => (
          <Card key={item.key} item={item} isDeleted={isDeleted(item)}>
            {actions(item)}
          </Card>
        ))}
      {items.length > 0 && (
        <p class="quiet" role="status">
          {pluralize(remaining.length, source.noun)} on this page
        </p>
      )}
    </>
  );
}

interface ToolsProps extends ListingProps {
  onAdded: OnAdded;
  refresh: () => void;
  /** Called when the user begins something new, which outdates the report on the last. */
  onUse: () => void;
}

function Tools(props: ToolsProps): JSX.Element {
  const { source, queryKey, fetcher, addButtons, onAdded, refresh, onUse } = props;
  const onClick = ({ target }: Event): void => {
    if (target instanceof HTMLButtonElement && !target.closest('dialog')) onUse();
  };
  const isJson = showsJson();
  return (
    <div class="row data-tools" onClickCapture={onClick}>
      <div class="row">
        <nav class="data-switch" aria-label="View">
          <a href={hrefWithQuery({ view: undefined })} aria-current={!isJson}>
            Table
          </a>
          <a href={hrefWithQuery({ view: 'json' })} aria-current={isJson}>
            JSON
          </a>
        </nav>
        <NewItem source={source} onDone={onAdded} />
        {addButtons?.(onAdded)}
      </div>
      <Downloads
        key={JSON.stringify(queryKey)}
        name={source.name}
        noun={source.noun}
        fetcher={async (cursor, call) => {
          const page = await fetcher({ cursor, limit: DOWNLOAD_PAGE_SIZE }, call);
          return { ...page, items: page.items.map((item) => itemJson(source, item)) };
        }}
      />
      <button onClick={refresh}>Refresh</button>
    </div>
  );
}

function Card(props: { item: Item; isDeleted: boolean; children: ComponentChildren }): JSX.Element {
  const { key, attributes, version, revision, updatedAtMs, content } = props.item;
  return (
    <article class={props.isDeleted ? 'card data-card data-deleted' : 'card data-card'} aria-label={key}>
      <div class="row">
        <code class="data-key">{key}</code>
        {attributes?.map(([name, json]) => (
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
