// Aggregates the query statistics of all nodes, and draws the same conclusions as `meshstore data analyze`.

import { count, pluralize } from '../../format';
import type { Collection } from '../../generated/meshstore/v1/broker_pb';
import type {
  CollectionSize,
  PastSize,
  QueryShape,
  ShowQueriesResponse,
} from '../../generated/meshstore/v1/insight_pb';
import { COSTLY_EXAMINED, COSTLY_EXAMINED_PER_RESULT } from './explain';
import type { Order } from './querySyntax';

export const DAY_MS = 86_400_000n;
/** The growth threshold in documents per day. Slower growth needs no retention policy. */
const FAST_GROWTH = 10_000n;
/** The service that owns the collections of the contract registry, which the store manages itself. */
export const REGISTRY_SERVICE = 'registry';

export type Shape = QueryShape & { calls: bigint };

export interface Suggestion {
  collection: Collection;
  fields: Order[];
  reason: string;
}

const atLeastOne = (number: bigint): bigint => (number > 0n ? number : 1n);

function sum(one: Shape, other: Shape): Shape {
  const times = { ...one.times };
  for (const [key, calls] of Object.entries(other.times)) times[Number(key)] = (times[Number(key)] ?? 0n) + calls;
  return {
    ...one,
    times,
    calls: one.calls + other.calls,
    totalUs: one.totalUs + other.totalUs,
    maxUs: one.maxUs > other.maxUs ? one.maxUs : other.maxUs,
    examined: one.examined + other.examined,
    returned: one.returned + other.returned,
    scans: one.scans + other.scans,
    index: one.index || other.index,
    wanted: one.wanted.length > 0 ? one.wanted : other.wanted,
  };
}

/** Sums the shapes by key, and sorts them by total time, highest first. */
function sumBy(shapes: Shape[], keyOf: (shape: Shape) => string[]): Shape[] {
  const groups = Map.groupBy(shapes, (shape) => JSON.stringify(keyOf(shape)));
  return [...groups.values()].map((group) => group.reduce(sum)).toSorted((a, b) => Number(b.totalUs - a.totalUs));
}

export function shapesOf(responses: ShowQueriesResponse[]): Shape[] {
  const calls = ({ times }: QueryShape): bigint => Object.values(times).reduce((all, some) => all + some, 0n);
  const shapes = responses.flatMap((response) => response.shapes).map((shape) => ({ ...shape, calls: calls(shape) }));
  return sumBy(shapes, ({ collection, operation, filter, sort }) => [collection, operation, filter, sort]);
}

/** The 99th percentile of latency, in microseconds. `QueryShape.times` explains the buckets of the histogram. */
export function p99Us({ times, calls, maxUs }: Shape): number {
  let callsLeft = calls - calls / 100n;
  let bucket = 0;
  for (const [key, callsInBucket] of Object.entries(times)) {
    callsLeft -= callsInBucket;
    if (callsLeft <= 0n) {
      bucket = Number(key);
      break;
    }
  }
  const upperBoundUs = bucket < 8 ? bucket : (9 + (bucket % 8)) * 2 ** (Math.floor(bucket / 8) - 1) - 1;
  return Math.min(upperBoundUs, Number(maxUs));
}

export function examinedPerResult({ examined, returned }: Shape): bigint {
  return examined / atLeastOne(returned);
}

/** Whether an index begins with these fields. */
export function hasIndexFor({ indexes }: Collection, wanted: Order[]): boolean {
  return indexes.some(
    ({ index }) =>
      index && !index.text && !index.filterJson && wanted.every(({ field }, at) => index.fields[at]?.field === field),
  );
}

/** The missing indexes, the most useful first. Those that differ only in their directions count as one, as in `hasIndexFor`. */
export function suggestions(shapes: Shape[], collections: Collection[]): Suggestion[] {
  const slow = shapes.filter((shape) => {
    const isInefficient = shape.scans > 0n || examinedPerResult(shape) >= COSTLY_EXAMINED_PER_RESULT;
    return shape.wanted.length > 0 && isInefficient && shape.examined / atLeastOne(shape.calls) >= COSTLY_EXAMINED;
  });
  return sumBy(slow, ({ collection, wanted }) => [collection, ...wanted.map(({ field }) => field)]).flatMap((shape) => {
    const collection = collections.find(({ name }) => name === shape.collection);
    if (!collection || hasIndexFor(collection, shape.wanted)) return [];
    const reason = shape.scans
      ? `${pluralize(shape.scans, 'call')} went through all ${pluralize(collection.documents, 'document')}.`
      : `${pluralize(shape.calls, 'call')} examined ${count(examinedPerResult(shape))} documents per result.`;
    return [{ collection, fields: shape.wanted, reason }];
  });
}

/** The default name of an index, with a number appended if it is taken: declaring it would replace the other index. */
export function unusedIndexName({ indexes }: Collection, fields: Order[]): { name: string; isUsual: boolean } {
  const usual = fields.map(({ field, descending }) => `${field}_${descending ? -1 : 1}`).join('_');
  let name = usual;
  for (let number = 2; indexes.some(({ index }) => index?.name === name); number += 1) name = `${usual}_${number}`;
  return { name, isUsual: name === usual };
}

/** By how much a collection grows in `spanMs`, at the pace since `past`. */
export function growth(now: Collection, past: PastSize, spanMs: bigint): { documents: bigint; bytes: bigint } {
  const scaled = (difference: bigint): bigint => (difference * spanMs) / atLeastOne(past.agoMs);
  return { documents: scaled(now.documents - past.documents), bytes: scaled(now.bytes - past.bytes) };
}

/** Whether a collection grows fast, and nothing ever deletes its documents. */
export function growsForEver({ collection, dayAgo, keptMs }: CollectionSize): boolean {
  if (!collection || !dayAgo || collection.owner === REGISTRY_SERVICE) return false;
  const { ttlMs, maxDocuments, maxBytes } = collection.settings ?? {};
  return growth(collection, dayAgo, DAY_MS).documents >= FAST_GROWTH && !(keptMs || ttlMs || maxDocuments || maxBytes);
}
