// Finds documents or values: the filter and the order, how the node has executed them, and what it has found.

import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

import type { QueryExplanation } from '../../generated/meshstore/v1/storage_pb';
import { counted } from '../../parts/format';
import { Loaded } from '../../parts/Loaded';
import { Badge, Empty } from '../../parts/Notice';
import { useRead } from '../../shell/read';
import { go, link, linkHere, route } from '../../shell/route';
import { closed, completeFilter, completeSort, withFieldsOf, type Fields } from './complete';
import { Completing } from './Completing';
import { explained, isWasteful } from './explain';
import type { ItemPage, Source } from './items';
import { Listing } from './Listing';
import { orderOf, type Dialect, type Order } from './notation';

type Call = { signal: AbortSignal };

interface QueryProps {
  source: Source;
  dialect: Dialect;
  /** The fields that are known before any item was read. */
  declared: Fields;
  example: string;
  find: (query: { filter: string; sort: Order[]; cursor: string }, call: Call) => Promise<ItemPage>;
  count: (filter: string, call: Call) => Promise<{ count: bigint }>;
  /** Shown if there are no items at all. */
  empty: ComponentChildren;
  onStale: () => void;
}

export function Query({ source, dialect, declared, example, find, count, empty, onStale }: QueryProps): JSX.Element {
  const [filter, sort] = [route.value.query.get('filter') ?? '', route.value.query.get('sort') ?? ''];
  const [fields, setFields] = useState(declared);
  const [repeats, setRepeats] = useState(0);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.target as HTMLFormElement);
    const wanted = { filter: closed(String(form.get('filter'))), sort: String(form.get('sort')).trim() };
    if (wanted.filter === filter && wanted.sort === sort) setRepeats(repeats + 1);
    else go(linkHere(wanted));
  };
  const ask = async (cursor: string, call: Call): Promise<ItemPage> => {
    const page = await find({ filter, sort: orderOf(sort), cursor }, call);
    setFields((known) => withFieldsOf(known, page.items));
    return page;
  };
  const above = ({ explanation, nextCursor }: ItemPage): ComponentChildren =>
    (filter || sort) && (
      <div class="row apart data-explained">
        {explanation && <Explained explanation={explanation} noun={source.noun} />}
        {filter && nextCursor && <Count ask={(call) => count(filter, call)} />}
      </div>
    );
  return (
    <>
      <form class="row" role="search" onSubmit={submit}>
        <Completing
          label="Filter"
          name="filter"
          value={filter}
          placeholder={example}
          complete={(text, caret) => completeFilter(text, caret, fields, dialect)}
        />
        <Completing
          label="Sort by"
          name="sort"
          value={sort}
          placeholder="field, -descending"
          complete={(text, caret) => completeSort(text, caret, fields)}
        />
        <button class="primary">Find</button>
      </form>
      <Listing
        source={source}
        question={[filter, sort, repeats]}
        ask={ask}
        above={above}
        empty={filter ? <Empty>No {source.noun} matches this filter.</Empty> : empty}
        onStale={onStale}
      />
    </>
  );
}

function Explained({ explanation, noun }: { explanation: QueryExplanation; noun: string }): JSX.Element {
  const wastes = isWasteful(explanation);
  return (
    <p>
      {wastes && <Badge tone="warning">costly</Badge>}
      {!wastes && explanation.access.case === 'index' && <Badge tone="good">indexed</Badge>}{' '}
      {explained(explanation, noun)}{' '}
      {wastes && noun === 'document' && <a href={link(['data', 'queries'])}>See whether an index would help</a>}
    </p>
  );
}

/** Counting may read every item, so it waits until somebody wants to know. */
function Count({ ask }: { ask: (call: Call) => Promise<{ count: bigint }> }): JSX.Element {
  const [clicks, setClicks] = useState(0);
  const read = useRead(async (call) => (clicks > 0 ? (await ask(call)).count : 0n), [clicks]);
  return (
    <div class="row">
      {clicks > 0 && <Loaded read={read}>{(all) => <b role="status">{counted(all, 'match', 'matches')}</b>}</Loaded>}
      <button onClick={() => setClicks(clicks + 1)}>Count all matches</button>
    </div>
  );
}
