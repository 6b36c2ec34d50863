// Converts response fields to the public result types.

import { parseWithDates, parseWithDeclaredDates } from './dates.js';
import { expected } from './errors.js';
import type { TypedField } from './generated/meshstore/v1/broker_pb.js';
import type { ReadHeader, Version as WireVersion } from './generated/meshstore/v1/common_pb.js';
import type * as v1 from './generated/meshstore/v1/storage_pb.js';
import { JsonText } from './json.js';
import { parseExact } from './numbers.js';
import type { Scope } from './scope.js';
import type {
  Entry,
  Explanation,
  Index,
  Info,
  Metadata,
  NamespaceInfo,
  Page,
  Saved,
  ScopeOptions,
  Version,
} from './types.js';

/** Reads a stored JSON text. Its type is what the caller has declared. */
export type Parse = <T>(json: string, typedFields?: readonly TypedField[]) => T;

export function parser({ raw, dates }: ScopeOptions): Parse {
  return <T>(json: string, typedFields: readonly TypedField[] = []): T => {
    if (raw) return new JsonText(json) as T;
    if (dates === 'none') return parseExact(json) as T;
    return (dates === 'written' ? parseWithDates(json) : parseWithDeclaredDates(json, typedFields)) as T;
  };
}

export function value<T>(wire: v1.StorageEntry | undefined, parse: Parse): T {
  const stored = expected(wire?.value).value;
  // The copy is a plain Uint8Array on every backend, and does not hold on to the whole response.
  return stored.case === 'json' ? parse(stored.value) : (new Uint8Array(expected(stored.value)) as T);
}

export function entry<T>(stored: v1.StorageEntry, scope: Scope): Entry<T> {
  return scope.result({
    key: stored.key,
    value: value(stored, scope.parse),
    ...metadataAndInfo(expected(stored.metadata), scope),
  });
}

export function metadataAndInfo(stored: v1.StorageMetadata, scope: Scope): { metadata?: Metadata; info: Info } {
  const info = scope.result({
    ...times(stored),
    metadataRevision: stored.attributesRevision,
    principal: stored.principal,
  });
  return stored.attributesJson === undefined ? { info } : { metadata: scope.parse(stored.attributesJson), info };
}

export function version<T>({ version: stored }: v1.StorageVersion, scope: Scope): Version<T> {
  if (stored.case !== 'deletion') return scope.result({ deleted: false, ...entry<T>(expected(stored.value), scope) });
  return scope.result({ deleted: true, revision: stored.value.revision, deletedAt: date(stored.value.deletedAtMs) });
}

export function saved(response: v1.StorageSetResponse, scope: Scope): Saved {
  return scope.result({ revision: response.revision, version: Number(response.version) });
}

export function page<T>(items: T[], { header, nextCursor }: { header?: ReadHeader; nextCursor: string }): Page<T> {
  return { items, revision: expected(header).revision, ...(nextCursor && { nextCursor }) };
}

export function explanation(plan: v1.QueryExplanation): Explanation {
  const { access, sorted, building } = plan;
  const cost = {
    sorted,
    building,
    keysExamined: Number(plan.keysExamined),
    valuesExamined: Number(plan.valuesExamined),
  };
  if (access.case !== 'index') return { access: access.case === 'keyRange' ? 'keys' : 'scan', ...cost };
  const { name, fields, ranges, ordered } = access.value;
  return { access: 'index', index: { name, fields, ranges, ordered }, ...cost };
}

export function index({ name, fields, ready, built }: v1.IndexInfo): Index {
  return {
    name,
    fields: fields.map(({ field, descending }) => ({ field, order: descending ? 'desc' : 'asc' })),
    ready,
    built: Number(built),
  };
}

export function namespace(stored: v1.NamespaceInfo, scope: Scope): NamespaceInfo {
  const { history, maxEntries, maxBytes } = expected(stored.settings);
  return {
    name: stored.name,
    metadata: scope.parse(stored.metadataJson),
    history,
    maxEntries: Number(maxEntries),
    maxBytes: Number(maxBytes),
    entries: Number(stored.entries),
    bytes: Number(stored.bytes),
    indexes: stored.indexes.map(index),
    info: scope.result(times(expected(stored.version))),
  };
}

export function date(sinceEpochMs: bigint): Date {
  return new Date(Number(sinceEpochMs));
}

function times(stored: WireVersion | v1.StorageMetadata): NamespaceInfo['info'] {
  return {
    createdAt: date(stored.createdAtMs),
    updatedAt: date(stored.updatedAtMs),
    createRevision: stored.createRevision,
    revision: stored.modRevision,
    version: Number(stored.version),
  };
}
