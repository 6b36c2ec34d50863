// Checks the arguments of callers, and converts them to parts of requests.

import { create } from '@bufbuild/protobuf';

import { invalid } from './errors.js';
import * as v1 from './generated/meshstore/v1/storage_pb.js';
import { flag, isBytes, listOf, members, oneOf, required, text, uint32, uint64, type Check } from './input.js';
import { json, jsonObject } from './json.js';

/** The store refuses filters that are half as deep. This bound only stops those that contain themselves. */
const FILTER_DEPTH = 32;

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
export const value: Check<v1.StorageValue> = (given, place) =>
  create(v1.StorageValueSchema, {
    value: isBytes(given)
      ? { case: 'data', value: new Uint8Array(given) }
      : { case: 'json', value: json(given, place) },
  });

export const condition: Check<v1.WriteCondition> = (given, place) => {
  const checks = {
    exists: (exists: unknown, at: string) => ({ case: 'exists' as const, value: flag(exists, at) }),
    version: (version: unknown, at: string) => ({ case: 'version' as const, value: uint64(version, at) }),
    revision: (revision: unknown, at: string) => ({ case: 'modRevision' as const, value: uint64(revision, at) }),
  };
  const [only, ...others] = Object.values(members(given, checks, place));
  if (!only || others.length > 0) throw invalid(place, 'must have exactly one of exists, version, revision');
  return create(v1.WriteConditionSchema, { condition: only });
};

export const filter: Check<v1.Filter> = (given, place) => nestedFilter(given, place, 0);

function nestedFilter(given: unknown, place: string, depth: number): v1.Filter {
  if (depth === FILTER_DEPTH) throw invalid('filter', 'is nested too deeply');
  const inner: Check<v1.Filter> = (part, at) => nestedFilter(part, at, depth + 1);
  const checks = { field: text, operator, value: json, and: listOf(inner), or: listOf(inner), not: inner };
  const parts = members(given, checks, place);
  const { and, or, not } = parts;
  if ((and ?? or ?? not) && Object.keys(parts).length > 1) {
    throw invalid(place, 'must have either field, operator and value, or one of and, or, not');
  }
  if (and) return create(v1.FilterSchema, { filter: { case: 'all', value: { filters: and } } });
  if (or) return create(v1.FilterSchema, { filter: { case: 'any', value: { filters: or } } });
  if (not) return create(v1.FilterSchema, { filter: { case: 'not', value: not } });
  const comparison = {
    field: required(parts.field, `${place}.field`),
    operator: required(parts.operator, `${place}.operator`),
    valueJson: required(parts.value, `${place}.value`),
  };
  return create(v1.FilterSchema, { filter: { case: 'field', value: comparison } });
}

const sortField: Check<v1.SortField> = (given, place) => {
  const { field, order } = members(given, { field: text, order: oneOf({ asc: false, desc: true }) }, place);
  return create(v1.SortFieldSchema, { field: required(field, `${place}.field`), descending: order });
};

export const sort: Check<v1.SortField[]> = (given, place) =>
  Array.isArray(given) ? listOf(sortField)(given, place) : [sortField(given, place)];

export const SET = { metadata: jsonObject, overwrite: flag, condition };
export const RANGE = { limit: uint32, offset: uint64 };

export const setEntry: Check<v1.SetValue> = (given, place) => {
  const entry = members(given, { key: text, value, ...SET }, place);
  return create(v1.SetValueSchema, {
    key: required(entry.key, `${place}.key`),
    value: required(entry.value, `${place}.value`),
    metadataJson: entry.metadata,
    overwrite: entry.overwrite,
    condition: entry.condition,
  });
};

export const deletion: Check<{ key: string; condition?: v1.WriteCondition }> = (given, place) => {
  if (typeof given !== 'object') return { key: text(given, place) };
  const entry = members(given, { key: text, condition }, place);
  return { key: required(entry.key, `${place}.key`), condition: entry.condition };
};
