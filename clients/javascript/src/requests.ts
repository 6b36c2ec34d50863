// Checks the arguments of callers, and converts them to parts of requests.

import { create, type DescMessage } from '@bufbuild/protobuf';

import { invalid } from './errors.js';
import * as v1 from './generated/meshstore/v1/storage_pb.js';
import {
  flag,
  isBytes,
  isPlainObject,
  kindOf,
  listOf,
  members,
  object,
  oneOf,
  positive,
  required,
  text,
  uint32,
  uint64,
  type Check,
} from './input.js';
import { filterJson, json, jsonObject, updateJson, JsonText } from './json.js';

/** This bound only stops cyclic filters; the store already rejects filters that are half as deep. */
const FILTER_DEPTH = 32;
/** A filter with one of these members is a tree of conditions. */
const TREE_MEMBERS = ['field', 'operator', 'and', 'or', 'not'];

/** Forces a linearizable read, whatever the client's read mode. Used for reads that a write depends on. */
export const LINEARIZABLE = { mode: { case: 'linearizable', value: true } } as const;

/** How a request names a collection. */
export interface CollectionName {
  service: string;
  collection: string;
}

const operator = oneOf({
  eq: v1.FilterOperator.EQ,
  ne: v1.FilterOperator.NE,
  gt: v1.FilterOperator.GT,
  gte: v1.FilterOperator.GTE,
  lt: v1.FilterOperator.LT,
  lte: v1.FilterOperator.LTE,
  contains: v1.FilterOperator.CONTAINS,
  startsWith: v1.FilterOperator.STARTS_WITH,
  endsWith: v1.FilterOperator.ENDS_WITH,
  in: v1.FilterOperator.IN,
  nin: v1.FilterOperator.NIN,
});

/** Bytes are copied, because a request may be sent again after the caller has reused its buffer. */
export const value: Check<v1.StorageValue> = (given, argument) =>
  create(v1.StorageValueSchema, {
    value: isBytes(given)
      ? { case: 'data', value: new Uint8Array(given) }
      : { case: 'json', value: json(given, argument) },
  });

export const condition: Check<v1.WriteCondition> = (given, argument) => {
  const checks = {
    exists: (exists: unknown, at: string) => ({ case: 'exists' as const, value: flag(exists, at) }),
    version: (version: unknown, at: string) => ({ case: 'version' as const, value: uint64(version, at) }),
    revision: (revision: unknown, at: string) => ({ case: 'modRevision' as const, value: uint64(revision, at) }),
  };
  const [only, ...others] = Object.values(members(given, checks, argument));
  if (!only || others.length > 0) throw invalid(argument, 'must have exactly one of exists, version, revision');
  return create(v1.WriteConditionSchema, { condition: only });
};

/** A tree of conditions, or a filter in MongoDB's notation. */
export const filter: Check<v1.Filter> = (given, argument) => {
  if (!isPlainObject(given) || TREE_MEMBERS.some((name) => name in given)) return nestedFilter(given, argument, 0);
  const matches = { operator: v1.FilterOperator.MATCHES, valueJson: filterJson(given, argument) };
  return create(v1.FilterSchema, { filter: { case: 'field', value: matches } });
};

function nestedFilter(given: unknown, argument: string, depth: number): v1.Filter {
  if (depth === FILTER_DEPTH) throw invalid('filter', 'is nested too deeply');
  const inner: Check<v1.Filter> = (part, at) => nestedFilter(part, at, depth + 1);
  const checks = { field: text, operator, value: json, and: listOf(inner), or: listOf(inner), not: inner };
  const parts = members(given, checks, argument);
  const { and, or, not } = parts;
  if ((and ?? or ?? not) && Object.keys(parts).length > 1) {
    throw invalid(argument, 'must have either field, operator and value, or one of and, or, not');
  }
  if (and) return create(v1.FilterSchema, { filter: { case: 'all', value: { filters: and } } });
  if (or) return create(v1.FilterSchema, { filter: { case: 'any', value: { filters: or } } });
  if (not) return create(v1.FilterSchema, { filter: { case: 'not', value: not } });
  const comparison = {
    field: required(parts.field, `${argument}.field`),
    operator: required(parts.operator, `${argument}.operator`),
    valueJson: required(parts.value, `${argument}.value`),
  };
  return create(v1.FilterSchema, { filter: { case: 'field', value: comparison } });
}

const sortField: Check<v1.SortField> = (given, argument) => {
  const { field, order } = members(given, { field: text, order: oneOf({ asc: false, desc: true }) }, argument);
  return create(v1.SortFieldSchema, { field: required(field, `${argument}.field`), descending: order });
};

/** `{ field: -1 }` sorts by a field of that name, and `{ field: 'age' }` by `age`. */
export const sort: Check<v1.SortField[]> = (given, argument) => {
  if (Array.isArray(given)) return listOf(sortField)(given, argument);
  if (!isPlainObject(given) || typeof given['field'] === 'string') return [sortField(given, argument)];
  return Object.entries(given).map(([field, direction]) => {
    if (direction !== 1 && direction !== -1) throw invalid(`${argument}.${field}`, 'must be 1 or -1');
    return create(v1.SortFieldSchema, { field: text(field, argument), descending: direction === -1 });
  });
};

export const amount: Check<string> = (given, argument) => {
  if (typeof given === 'number' || typeof given === 'bigint' || given instanceof JsonText) return json(given, argument);
  throw invalid(argument, `must be a number, not ${kindOf(given)}`);
};

/** A lease, or its id. */
export const lease: Check<bigint> = (given, argument) => {
  const id = typeof given === 'object' && given !== null && 'id' in given ? given.id : given;
  if (typeof id !== 'bigint' || id === 0n) throw invalid(argument, 'must be a lease, or its id as a bigint');
  return uint64(id, argument);
};

export const SET_MANY = { metadata: jsonObject, overwrite: flag, ttlMs: positive, lease };
export const SET = { ...SET_MANY, condition };
export const RANGE = { limit: uint32, offset: uint64 };

export const setEntry: Check<v1.SetValue> = (given, argument) => {
  const { metadata: metadataJson, ...entry } = members(given, { key: text, value, ...SET }, argument);
  required(entry.key, `${argument}.key`);
  required(entry.value, `${argument}.value`);
  return create(v1.SetValueSchema, { ...entry, metadataJson });
};

export const deletion: Check<{ key: string; condition?: v1.WriteCondition }> = (given, argument) => {
  if (typeof given !== 'object') return { key: text(given, argument) };
  const entry = members(given, { key: text, condition }, argument);
  return { key: required(entry.key, `${argument}.key`), condition: entry.condition };
};

export const projection: Check<{ include: string[]; exclude: string[] }> = (given, argument) => {
  const include: string[] = [];
  const exclude: string[] = [];
  for (const [field, choice] of Object.entries(object(given, argument))) {
    if (choice === 1 || choice === true) include.push(field);
    else if (choice === 0 || choice === false) exclude.push(field);
    else throw invalid(`${argument}.${field}`, 'must be 1, 0, true or false');
  }
  return { include, exclude };
};

/** The names of the fields that are present in `changes`. */
export function updateMask(schema: DescMessage, changes: object): string[] {
  return schema.fields.filter(({ localName }) => localName in changes).map(({ name }) => name);
}

/** The filter and the update of a change to documents. `prefix` goes before their names in an error. */
export function modification(
  given: { filter?: unknown; update?: unknown; upsert?: boolean },
  prefix = '',
): { filterJson: string; updateJson: string; upsert?: boolean } {
  return {
    filterJson: filterJson(given.filter, `${prefix}filter`),
    updateJson: updateJson(given.update, `${prefix}update`),
    upsert: given.upsert,
  };
}
