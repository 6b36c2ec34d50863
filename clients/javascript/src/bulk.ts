// Mixed writes to one collection, in the notation of MongoDB's `bulkWrite`.

import type { DocumentFilter, Update } from './documents.js';
import { expected, invalid, withContext } from './errors.js';
import { Broker } from './generated/meshstore/v1/broker_pb.js';
import { flag, members, required, unchecked, type Check } from './input.js';
import { filterJson, jsonObject, JsonText } from './json.js';
import { modification, type CollectionName } from './requests.js';
import type { Scope } from './scope.js';
import { keepSpellings } from './spellings.js';

const { method } = Broker;

export type BulkOperation<T> =
  | { insertOne: { document: T | JsonText } }
  | { updateOne: { filter: DocumentFilter<T>; update: Update<T>; upsert?: boolean } }
  | { updateMany: { filter: DocumentFilter<T>; update: Update<T>; upsert?: boolean } }
  | { replaceOne: { filter: DocumentFilter<T>; replacement: T; upsert?: boolean } }
  | { deleteOne: { filter: DocumentFilter<T> } }
  | { deleteMany: { filter: DocumentFilter<T> } };

/** Field names match those of the MongoDB driver. */
export interface BulkResult {
  insertedCount: number;
  matchedCount: number;
  /** A replaced document always counts as modified. */
  modifiedCount: number;
  deletedCount: number;
  upsertedCount: number;
  /** Keyed by operation index. */
  insertedIds: Record<number, string>;
  upsertedIds: Record<number, string>;
}

interface StepOutcome {
  insertedId?: string;
  upsertedId?: string;
  matched?: bigint;
  modified?: bigint;
  deleted?: bigint;
}

/** An operation whose arguments have been validated. */
type Step = (scope: Scope, collection: CollectionName) => Promise<StepOutcome>;

const insertOne: Check<Step> = (given, argument) => {
  const json = required(members(given, { document: jsonObject }, argument).document, `${argument}.document`);
  return async (scope, collection) => {
    const { results } = await scope.call(method.insert, { ...collection, documentsJson: [json] });
    return { insertedId: expected(results[0]).id };
  };
};

const replaceOne: Check<Step> = (given, argument) => {
  const checks = { filter: unchecked, replacement: jsonObject, upsert: flag };
  const { filter, replacement, upsert } = members(given, checks, argument);
  const selection = { filterJson: filterJson(filter, `${argument}.filter`) };
  const written = required(replacement, `${argument}.replacement`);
  const isText = (given as { replacement: unknown }).replacement instanceof JsonText;
  return async (scope, collection) => {
    let replacementJson = written;
    if (scope.keepsSpellings && !isText) {
      const { documents, typedFields } = await scope.call(method.find, { ...collection, ...selection, limit: 1 });
      const stored = documents[0]?.json;
      if (stored) replacementJson = keepSpellings(written, stored, scope.parse(stored, typedFields));
    }
    const request = { ...collection, ...selection, replacementJson, upsert };
    const { matched, upsertedId } = await scope.call(method.update, request);
    return { matched, modified: matched, upsertedId };
  };
};

function updating(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const parts = members(given, { filter: unchecked, update: unchecked, upsert: flag }, argument);
    const request = { ...modification(parts, `${argument}.`), limit };
    return (scope, collection) => scope.call(method.update, { ...collection, ...request });
  };
}

function deleting(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const { filter } = members(given, { filter: unchecked }, argument);
    const request = { filterJson: filterJson(filter, `${argument}.filter`), limit };
    return (scope, collection) => scope.call(method.deleteDocuments, { ...collection, ...request });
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

/** Runs the steps in order. An error names the one that failed. */
export async function runSteps(steps: Step[], scope: Scope, collection: CollectionName): Promise<BulkResult> {
  const outcomes: StepOutcome[] = [];
  for (const [index, step] of steps.entries()) {
    try {
      outcomes.push(await step(scope, collection));
    } catch (error) {
      throw withContext(error, `that was operations[${index}]`, { operation: String(index) });
    }
  }
  return summary(outcomes);
}

function summary(outcomes: StepOutcome[]): BulkResult {
  const total = (count: 'matched' | 'modified' | 'deleted'): number =>
    outcomes.reduce((sum, outcome) => sum + Number(outcome[count] ?? 0), 0);
  const inserted = outcomes.flatMap(({ insertedId }, index) => (insertedId ? [[index, insertedId]] : []));
  const upserted = outcomes.flatMap(({ upsertedId }, index) => (upsertedId ? [[index, upsertedId]] : []));
  return {
    insertedCount: inserted.length,
    matchedCount: total('matched'),
    modifiedCount: total('modified'),
    deletedCount: total('deleted'),
    upsertedCount: upserted.length,
    insertedIds: Object.fromEntries(inserted),
    upsertedIds: Object.fromEntries(upserted),
  };
}
