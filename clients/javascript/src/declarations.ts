// Collection settings: schema, indexes, limits and grants.

import { create } from '@bufbuild/protobuf';

import { expected, invalid } from './errors.js';
import * as v1 from './generated/meshstore/v1/broker_pb.js';
import {
  between,
  flag,
  isPlainObject,
  listOf,
  members,
  object,
  oneOf,
  required,
  text,
  uint64,
  unchecked,
  type Check,
} from './input.js';
import { expressionJson, jsonObject } from './json.js';
import { sort } from './requests.js';
import { date, type Parse } from './results.js';
import type { Abortable, Sort } from './types.js';

/** Omitted settings are left unchanged. */
export interface Declaration extends Abortable {
  description?: string;
  /** The rules that documents must satisfy, like `{ fields: { email: { type: 'string', required: true } } }`. */
  schema?: object;
  /** A human-readable description of the fields. It is not enforced. */
  schemaHint?: object;
  /** Indexes to add. */
  indexes?: readonly DocumentIndex[];
  /** Documents expire this many milliseconds after their last write; at least 1,000. 0 disables expiry. */
  ttlMs?: number;
  /** 0: no limit. */
  maxDocuments?: number;
  /** 0: no limit. */
  maxBytes?: number;
  /** Removes the rules that `schema` omits, and `unique` of an index that is given without it. Default: that is refused. */
  allowRemoval?: boolean;
}

export interface DocumentIndex {
  /** The fields, written like a sort; or `{ title: 'text', body: 'text' }` for the index that `$text` searches. */
  fields: Sort | Readonly<Record<string, 'text'>>;
  name?: string;
  unique?: boolean;
  /** The index holds only the documents that match. */
  filter?: object;
  /** For a text index: the stemming language, or `none`. Default: `english`. */
  language?: string;
  /** For a text index: the weight of each field, 1 to 1,000. Default: 1. */
  weights?: Readonly<Record<string, number>>;
}

export interface CollectionInfo {
  /** `service.collection`. */
  name: string;
  description: string;
  schema?: object;
  schemaHint?: object;
  /** Queries use an index once it is `ready`. `error` says why it could not be built. */
  indexes: { name: string; ready: boolean; error?: string }[];
  ttlMs: number;
  maxDocuments: number;
  maxBytes: number;
  documents: number;
  bytes: number;
  createdAt: Date;
}

/** `write` includes `read`. `admin` also allows declaring, dropping and granting. */
export type Permission = 'read' | 'write' | 'admin';

export interface GrantOptions extends Abortable {
  reason?: string;
  /** The grant expires after this time, from 1,000 ms to 30 days. Default: valid until revoked. */
  ttlMs?: number;
}

export const permission = oneOf({ read: v1.Permission.READ, write: v1.Permission.WRITE, admin: v1.Permission.ADMIN });

const index: Check<v1.DocumentIndex> = (given, argument) => {
  const checks = {
    fields: unchecked,
    name: text,
    unique: flag,
    filter: expressionJson,
    language: text,
    weights: object,
  };
  const { fields, filter, language, weights, ...rest } = members(given, checks, argument);
  const common = { ...rest, filterJson: filter };
  const names = textFields(required(fields, `${argument}.fields`));
  if (!names) {
    if (language !== undefined || weights) {
      throw invalid(argument, "takes language and weights only as a text index, with fields like { title: 'text' }");
    }
    return create(v1.DocumentIndexSchema, { ...common, fields: sort(fields, `${argument}.fields`) });
  }
  const weightChecks = Object.fromEntries(names.map((name) => [name, between(1, 1_000)]));
  const weightOf = weights && members(weights, weightChecks, `${argument}.weights`);
  return create(v1.DocumentIndexSchema, {
    ...common,
    fields: names.map((field) => ({ field })),
    text: { language, weights: weightOf && names.map((name) => weightOf[name] ?? 1) },
  });
};

export const DECLARATION = {
  description: text,
  schema: jsonObject,
  schemaHint: jsonObject,
  indexes: listOf(index),
  ttlMs: uint64,
  maxDocuments: uint64,
  maxBytes: uint64,
  allowRemoval: flag,
};

export function collectionInfo(stored: v1.Collection, parse: Parse): CollectionInfo {
  const { ttlMs, maxDocuments, maxBytes } = expected(stored.settings);
  return {
    name: stored.name,
    description: stored.description,
    ...(stored.schemaJson && { schema: parse<object>(stored.schemaJson) }),
    ...(stored.schemaHintJson && { schemaHint: parse<object>(stored.schemaHintJson) }),
    indexes: stored.indexes.map((status) => ({
      name: expected(status.index).name,
      ready: status.ready,
      ...(status.failed && { error: status.failed }),
    })),
    ttlMs: Number(ttlMs),
    maxDocuments: Number(maxDocuments),
    maxBytes: Number(maxBytes),
    documents: Number(stored.documents),
    bytes: Number(stored.bytes),
    createdAt: date(stored.createdAtMs),
  };
}

/**
 * The fields of a text index, or `undefined` for any other index. `{ field: 'text' }` is an ordinary index on the field
 * `text`.
 */
function textFields(fields: unknown): string[] | undefined {
  if (!isPlainObject(fields)) return undefined;
  const names = Object.keys(fields);
  return names.some((name) => name !== 'field') && names.every((name) => fields[name] === 'text') ? names : undefined;
}
