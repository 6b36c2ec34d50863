// Mixed writes to one collection, in the notation of MongoDB's `bulkWrite`.

import { isMessage, type Message } from '@bufbuild/protobuf';

import type { Call, Responses, SendOptions } from './buffer.js';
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

/** An operation whose arguments have been validated. It returns its call, or a function if it must read before it knows that. */
type Step = (scope: Scope, collection: CollectionName) => Call | (() => Promise<Call>);

const insertOne: Check<Step> = (given, argument) => {
  const json = required(members(given, { document: jsonObject }, argument).document, `${argument}.document`);
  return (_, collection) => ({ method: method.insert, request: { ...collection, documentsJson: [json] } });
};

const replaceOne: Check<Step> = (given, argument) => {
  const checks = { filter: unchecked, replacement: jsonObject, upsert: flag };
  const { filter, replacement, upsert } = members(given, checks, argument);
  const selection = { filterJson: filterJson(filter, `${argument}.filter`) };
  const written = required(replacement, `${argument}.replacement`);
  const isText = (given as { replacement: unknown }).replacement instanceof JsonText;
  return (scope, collection) => {
    const callWith = (replacementJson: string): Call => ({
      method: method.update,
      request: { ...collection, ...selection, replacementJson, upsert },
    });
    if (!scope.keepsSpellings || isText) return callWith(written);
    return async () => {
      const { documents, typedFields } = await scope.call(method.find, { ...collection, ...selection, limit: 1 });
      const stored = documents[0]?.json;
      return callWith(stored ? keepSpellings(written, stored, scope.parse(stored, typedFields)) : written);
    };
  };
};

function updating(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const parts = members(given, { filter: unchecked, update: unchecked, upsert: flag }, argument);
    const request = { ...modification(parts, `${argument}.`), limit };
    return (_, collection) => ({ method: method.update, request: { ...collection, ...request } });
  };
}

function deleting(limit?: bigint): Check<Step> {
  return (given, argument) => {
    const { filter } = members(given, { filter: unchecked }, argument);
    const request = { filterJson: filterJson(filter, `${argument}.filter`), limit };
    return (_, collection) => ({ method: method.deleteDocuments, request: { ...collection, ...request } });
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

/** Runs the steps in order. An error names the one that failed. With `commit`, their last batch commits a buffered transaction. */
export async function runSteps(
  steps: Step[],
  scope: Scope,
  collection: CollectionName,
  { commit }: Pick<SendOptions, 'commit'> = {},
): Promise<BulkResult> {
  const outcomes: StepOutcome[] = [];
  const unsent: Call[] = [];
  const fail = (error: unknown): never => {
    throw withContext(error, `that was operations[${outcomes.length}]`, { operation: String(outcomes.length) });
  };
  const flush = async (options: SendOptions): Promise<void> => {
    if (unsent.length === 0) return;
    const calls = unsent.splice(0);
    const { responses, failure } = await callAll(calls, scope, options);
    for (const [index, response] of responses.entries()) outcomes.push(outcomeOf(expected(calls[index]), response));
    if (responses.length < calls.length) fail(failure);
  };
  for (const step of steps) {
    const call = step(scope, collection);
    if (typeof call === 'function') await flush({});
    unsent.push(typeof call === 'function' ? await call().catch(fail) : call);
  }
  await flush({ commit });
  return summary(outcomes);
}

/** Makes the calls in order, up to the first that fails: in batches if the transaction has a buffer, and otherwise one by one. */
async function callAll(calls: Call[], scope: Scope, options: SendOptions): Promise<Responses> {
  const buffer = scope.connection.bufferOf(scope.settings.transactionId);
  if (buffer?.accepts(scope.settings)) return buffer.send(calls, { ...options, signals: scope.signals });
  const responses: Message[] = [];
  try {
    for (const call of calls) responses.push(await scope.call(call.method, call.request));
    return { responses };
  } catch (failure) {
    return { responses, failure };
  }
}

function outcomeOf({ request }: Call, response: Message): StepOutcome {
  if (isMessage(response, method.insert.output)) return { insertedId: expected(response.results[0]).id };
  const outcome = response as StepOutcome;
  return 'replacementJson' in request ? { ...outcome, modified: outcome.matched } : outcome;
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
