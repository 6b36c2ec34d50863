// Mixed writes to one collection, in the notation of MongoDB's `bulkWrite`.

import type { DocumentFilter, Update } from './documents.js';
import { invalid, withContext } from './errors.js';
import { Broker } from './generated/meshstore/v1/broker_pb.js';
import { flag, isPlainObject, members, required, unchecked, type Check } from './input.js';
import { filterJson, jsonObject, type JsonText } from './json.js';
import { modification, type CollectionName } from './requests.js';
import type { Scope } from './scope.js';

const { method } = Broker;

export type BulkOperation<T> =
  | { insertOne: { document: T | JsonText } }
  | { updateOne: { filter: DocumentFilter<T>; update: Update<T>; upsert?: boolean } }
  | { updateMany: { filter: DocumentFilter<T>; update: Update<T>; upsert?: boolean } }
  | { replaceOne: { filter: { _id: string }; replacement: T | JsonText; upsert?: boolean } }
  | { deleteOne: { filter: DocumentFilter<T> } }
  | { deleteMany: { filter: DocumentFilter<T> } };

export interface BulkResult {
  insertedIds: string[];
  upsertedIds: string[];
  matched: number;
  /** A replaced document always counts. */
  modified: number;
  deleted: number;
}

/** An operation whose arguments are checked. It adds its outcome to `result`. */
type Step = (scope: Scope, collection: CollectionName, result: BulkResult) => Promise<void>;

const insertOne: Check<Step> = (given, argument) => {
  const documentsJson = [required(members(given, { document: jsonObject }, argument).document, `${argument}.document`)];
  return async (scope, collection, result) => {
    const { results } = await scope.call(method.insert, { ...collection, documentsJson });
    result.insertedIds.push(...results.map(({ id }) => id));
  };
};

const replaceOne: Check<Step> = (given, argument) => {
  const { filter, replacement, upsert } = members(
    given,
    { filter: unchecked, replacement: jsonObject, upsert: flag },
    argument,
  );
  const id = isPlainObject(filter) && Object.keys(filter).length === 1 && filter['_id'];
  if (typeof id !== 'string') throw invalid(`${argument}.filter`, "must name one document, like { _id: 'a' }");
  const documentJson = required(replacement, `${argument}.replacement`);
  return async (scope, collection, result) => {
    const { count } = await scope.call(method.countDocuments, {
      ...collection,
      filterJson: JSON.stringify({ _id: id }),
    });
    if (count === 0n && !upsert) return;
    await scope.call(method.replace, { ...collection, id, documentJson, upsert });
    if (count === 0n) result.upsertedIds.push(id);
    result.matched += Number(count);
    result.modified += Number(count);
  };
};

function updating(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const parts = members(given, { filter: unchecked, update: unchecked, upsert: flag }, argument);
    const request = { ...modification(parts, `${argument}.`), limit };
    return async (scope, collection, result) => {
      const { matched, modified, upsertedId } = await scope.call(method.update, { ...collection, ...request });
      result.matched += Number(matched);
      result.modified += Number(modified);
      if (upsertedId) result.upsertedIds.push(upsertedId);
    };
  };
}

function deleting(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const { filter } = members(given, { filter: unchecked }, argument);
    const request = { filterJson: filterJson(filter, `${argument}.filter`), limit };
    return async (scope, collection, result) => {
      result.deleted += Number((await scope.call(method.deleteDocuments, { ...collection, ...request })).deleted);
    };
  };
}

const KINDS = {
  insertOne,
  updateOne: updating(1n),
  updateMany: updating(),
  replaceOne,
  deleteOne: deleting(1n),
  deleteMany: deleting(),
};

export const bulkStep: Check<Step> = (given, argument) => {
  const [only, ...others] = Object.values(members(given, KINDS, argument));
  if (!only || others.length > 0) throw invalid(argument, `must have exactly one of ${Object.keys(KINDS).join(', ')}`);
  return only;
};

/** Makes the steps in their order. An error names the one that failed. */
export async function runSteps(steps: Step[], scope: Scope, collection: CollectionName): Promise<BulkResult> {
  const result: BulkResult = { insertedIds: [], upsertedIds: [], matched: 0, modified: 0, deleted: 0 };
  for (const [index, step] of steps.entries()) {
    try {
      await step(scope, collection, result);
    } catch (error) {
      throw withContext(error, `that was operations[${index}]`, { operation: String(index) });
    }
  }
  return result;
}
