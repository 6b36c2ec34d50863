// The query form for documents or values: filter, sort order and fields, the query plan, and the results.

import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Badge, Empty } from '../../components/Notice';
import { pluralize } from '../../format';
import type { QueryExplanation } from '../../generated/meshstore/v1/storage_pb';
import { useRead } from '../../shell/read';
import { currentRoute, hrefOf, hrefWithQuery, navigate } from '../../shell/route';
import { Autocomplete } from './Autocomplete';
import { closeBrackets, completeFilter, completeFields, withFieldsOf, type Fields } from './completion';
import { describePlan, isWasteful } from './explain';
import type { ItemPage, PageRequest, Source } from './items';
import { Listing, type OnAdded } from './Listing';
import { parseOrder, type Dialect, type Order } from './querySyntax';

type Call = { signal: AbortSignal };

interface QueryProps {
  source: Source;
  dialect: Dialect;
  /** The fields that are known before any item was read. */
  declared: Fields;
  example: string;
  find: (query: PageRequest & { filter: string; sort: Order[]; projection: string }, call: Call) => Promise<ItemPage>;
  count: (filter: string, call: Call) => Promise<{ count: bigint }>;
  /** Shown if there are no items at all. */
  empty: ComponentChildren;
  addButtons?: (onAdded: OnAdded) => ComponentChildren;
  onStale: () => void;
}

export function Query(props: QueryProps): JSX.Element {
  const { source, dialect, declared, example, find, count, empty, addButtons, onStale } = props;
  const filter = currentRoute.value.query.get('filter') ?? '';
  const sort = currentRoute.value.query.get('sort') ?? '';
  const projection = currentRoute.value.query.get('fields') ?? '';
  const [fields, setFields] = useState(declared);
  const [reloads, setReloads] = useState(0);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.target as HTMLFormElement);
    const typed = (name: string): string => closeBrackets(String(form.get(name) ?? ''));
    const submitted = { filter: typed('filter'), sort: typed('sort'), fields: typed('fields') };
    if (submitted.filter === filter && submitted.sort === sort && submitted.fields === projection)
      setReloads(reloads + 1);
    else navigate(hrefWithQuery(submitted));
  };
  const fetcher = async (request: PageRequest, call: Call): Promise<ItemPage> => {
    const order = await parseOrder(sort);
    const page = await find({ ...request, filter, sort: order, projection }, call);
    setFields((known) => withFieldsOf(known, page.items));
    return { ...page, order };
  };
  const above = ({ explanation, nextCursor }: ItemPage): ComponentChildren =>
    (filter || sort) && (
      <div class="row apart data-explained">
        {explanation && <QueryPlan explanation={explanation} noun={source.noun} />}
        {filter && nextCursor && <Count fetcher={(call) => count(filter, call)} />}
      </div>
    );
  return (
    <>
      <form class="row" role="search" onSubmit={submit}>
        <Autocomplete
          label="Filter"
          name="filter"
          value={filter}
          placeholder={example}
          complete={(text, caret) => completeFilter(text, caret, fields, dialect)}
        />
        <Autocomplete
          label="Sort by"
          name="sort"
          value={sort}
          placeholder="field, -descending"
          complete={(text, caret) => completeFields(text, caret, fields)}
        />
        {source.noun === 'document' && (
          <Autocomplete
            label="Fields"
            name="fields"
            value={projection}
            placeholder="all"
            complete={(text, caret) => completeFields(text, caret, fields)}
          />
        )}
        <button class="primary">Find</button>
      </form>
      <Listing
        // Disable editing under a projection: saving part of a document would drop its other fields.
        source={projection ? { ...source, replace: undefined } : source}
        addButtons={addButtons}
        queryKey={[filter, sort, projection, reloads]}
        fetcher={fetcher}
        above={above}
        empty={filter ? <Empty>No {source.noun} matches this filter.</Empty> : empty}
        onStale={onStale}
      />
    </>
  );
}

function QueryPlan({ explanation, noun }: { explanation: QueryExplanation; noun: string }): JSX.Element {
  const isCostly = isWasteful(explanation);
  return (
    <p>
      {isCostly && <Badge tone="warning">costly</Badge>}
      {!isCostly && explanation.access.case === 'index' && <Badge tone="good">indexed</Badge>}{' '}
      {describePlan(explanation, noun)}{' '}
      {isCostly && noun === 'document' && <a href={hrefOf(['data', 'queries'])}>See whether an index would help</a>}
    </p>
  );
}

/** Counting may scan every item, so it is done only on request. */
function Count({ fetcher }: { fetcher: (call: Call) => Promise<{ count: bigint }> }): JSX.Element {
  const [clicks, setClicks] = useState(0);
  const read = useRead(async (call) => (clicks > 0 ? (await fetcher(call)).count : 0n), [clicks]);
  return (
    <div class="row">
      {clicks > 0 && <Loaded read={read}>{(all) => <b role="status">{pluralize(all, 'match', 'matches')}</b>}</Loaded>}
      <button onClick={() => setClicks(clicks + 1)}>Count all matches</button>
    </div>
  );
}
