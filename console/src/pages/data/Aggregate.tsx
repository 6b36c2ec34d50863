// Runs an aggregation pipeline on a collection. The pipeline is in the URL, so a report can be shared as a link.

import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { pluralize } from '../../format';
import { Broker, type AggregateResponse } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { currentRoute, hrefWithQuery, navigate } from '../../shell/route';
import { Downloads } from './Downloads';
import { describeAccessPath } from './explain';
import { toJson } from './notation';
import { ObjectTable } from './ObjectTable';

type ResultPage = AggregateResponse & { items: string[] };

const SHOWN_RESULTS = 200;

const TEMPLATE = `[
  {$match: {}},
  {$group: {_id: null, count: {$sum: 1}}},
  {$sort: {count: -1}},
]`;

export function Aggregate({ collection }: { collection: string }): JSX.Element {
  const pipeline = currentRoute.value.query.get('pipeline') ?? '';
  const [runs, setRuns] = useState(0);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const typed = String(new FormData(event.target as HTMLFormElement).get('pipeline')).trim();
    if (typed === pipeline) setRuns(runs + 1);
    else navigate(hrefWithQuery({ pipeline: typed }));
  };
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    if (field.current) field.current.value = pipeline || TEMPLATE;
  }, [pipeline]);
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) field.current?.form?.requestSubmit();
  };
  return (
    <>
      <form class="stack" onSubmit={submit}>
        <label>
          Pipeline
          <textarea
            ref={field}
            name="pipeline"
            class="data-editor"
            rows={6}
            autocapitalize="off"
            spellcheck={false}
            onKeyDown={onKeyDown}
          />
        </label>
        <div class="row">
          <button class="primary" title="Ctrl+Enter">
            Run
          </button>
          <span class="quiet">Stages: $match, $group, $sort, $limit, $skip, $project, $unwind, $count</span>
        </div>
      </form>
      {pipeline && <Results key={`${runs} ${pipeline}`} collection={collection} pipeline={pipeline} />}
    </>
  );
}

function Results({ collection, pipeline }: { collection: string; pipeline: string }): JSX.Element {
  const fetcher = async (cursor: string, call: { signal: AbortSignal }): Promise<ResultPage> => {
    const request = { collection, pipelineJson: await toJson('pipeline', pipeline, call), cursor, explain: true };
    const page = await client(Broker).aggregate(request, call);
    return { ...page, items: page.documentsJson };
  };
  const results = ({ items, nextCursor, explanation }: ResultPage): JSX.Element => {
    if (items.length === 0) return <Empty>The pipeline has no results.</Empty>;
    const shown = items.slice(0, SHOWN_RESULTS);
    const sentences = [
      `${nextCursor && 'More than '}${pluralize(items.length, 'result')}.`,
      (nextCursor || shown.length < items.length) && `The table shows the first ${shown.length}; downloads have all.`,
      explanation?.access.case && describeAccessPath(explanation, 'document'),
    ];
    return (
      <>
        <div class="row apart data-tools">
          <p class="quiet" role="status">
            {sentences.filter(Boolean).join(' ')}
          </p>
          <Downloads name={`${collection}-results`} noun="result" fetcher={fetcher} />
        </div>
        <ObjectTable label="Results" objects={shown} />
      </>
    );
  };
  const read = useRead((call) => fetcher('', call), []);
  return <Loaded read={read}>{results}</Loaded>;
}
