// Changes more documents than one transaction can hold.
//
// Ids never change, and each batch covers the next range of them. So each document is changed once, whatever is written meanwhile.

import { expected, InvalidArgument, MeshstoreError, withContext } from './errors.js';
import { Broker } from './generated/meshstore/v1/broker_pb.js';
import { filterJson, JsonText } from './json.js';
import { LINEARIZABLE, type CollectionName } from './requests.js';
import type { Scope } from './scope.js';

interface Batches {
  collection: CollectionName;
  filter: object;
  /** Only documents with a greater id are changed. */
  after: string;
  /** Changes the documents that match a filter, in one transaction. */
  change: (filterJson: string) => Promise<{ matched: bigint; modified: bigint }>;
}

export async function inBatches(
  scope: Scope,
  { collection, filter, after, change }: Batches,
): Promise<{ matched: number; modified: number }> {
  scope.forbidTransaction('a change in batches');
  const within = restriction(filter);
  const search = { ...collection, read: LINEARIZABLE, sort: [{ field: '_id' }], projection: { include: ['_id'] } };
  const done = { matched: 0, modified: 0 };

  const changeRange = async (ids: string[]): Promise<void> => {
    const last = expected(ids.at(-1));
    try {
      const { matched, modified } = await change(within({ $gt: after, $lte: last }));
      done.matched += Number(matched);
      done.modified += Number(modified);
      after = last;
    } catch (error) {
      if (error instanceof MeshstoreError && error.mayHaveApplied) {
        const batch = `the batch up to the id ${JSON.stringify(last)} was applied completely or not at all`;
        throw withContext(error, batch, { until: last });
      }
      if (ids.length === 1 || !isTooLarge(error)) throw error;
      const half = Math.ceil(ids.length / 2);
      await changeRange(ids.slice(0, half));
      await changeRange(ids.slice(half));
    }
  };

  try {
    for (;;) {
      const page = await scope.call(Broker.method.find, {
        ...search,
        filterJson: within({ $gt: after }),
        limit: scope.pageLimit,
      });
      if (page.documents.length > 0) await changeRange(page.documents.map(({ id }) => id));
      if (!page.nextCursor) return done;
    }
  } catch (error) {
    if (after === '') throw error;
    const progress = `${done.modified} documents were changed before that, up to the id ${JSON.stringify(after)}`;
    throw withContext(error, progress, { after, modified: String(done.modified) });
  }
}

/** Checks a filter, and returns a function that restricts it to a range of ids. */
function restriction(filter: object): (ids: object) => string {
  const whole = filterJson(filter, 'filter');
  // `$text` is allowed only at the top of a filter.
  const { $text, ...others } = filter as { $text?: unknown };
  const top = $text === undefined ? '' : `,"$text":${JSON.stringify($text)}`;
  const inner = filter instanceof JsonText ? whole : filterJson(others, 'filter');
  return (ids) => `{"$and":[${JSON.stringify({ _id: ids })},${inner}]${top}}`;
}

function isTooLarge(error: unknown): boolean {
  return error instanceof InvalidArgument && ['documents', 'transaction'].includes(error.details['field'] ?? '');
}
