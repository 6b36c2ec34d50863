// Grouping and aggregation.
//
// The input is partial groups: either single rows, or groups computed by the store. The store's groups must be merged
// too, because the store distinguishes null from a missing field.

import Big from 'big.js';

import type { Aggregate } from '../query/aggregates.js';
import { valueIn, type Row } from '../query/expression.js';
import type { Column } from '../schema/column.js';
import { compare, equalityKey, type Value } from '../schema/data-type.js';
import type { Filter } from './filter.js';
import type { TableRows } from './table-rows.js';

export interface Grouping {
  keys: readonly Column[];
  aggregates: readonly Aggregate[];
}

export interface PartialGroup {
  /** A representative row of the group. */
  row: Row;
  size: number;
  /** For each aggregate: the sum, minimum or maximum of its column, or `true` for a count; null if there are no values. */
  inputs: (Value | null)[];
}

/** Returns one row per group, extended with the group's aggregates. */
export async function groupsOf(partials: AsyncIterable<PartialGroup>, { keys, aggregates }: Grouping): Promise<Row[]> {
  const groups = new Map<string, { row: Row; accumulators: Accumulator[] }>();
  const accumulatorsFor = (row: Row): Accumulator[] => {
    const key = groupKey(row, keys);
    const group = groups.get(key) ?? { row, accumulators: aggregates.map((aggregate) => new Accumulator(aggregate)) };
    groups.set(key, group);
    return group.accumulators;
  };
  // Without keys there is always one group, even if there are no rows.
  if (keys.length === 0) accumulatorsFor(new Map());
  for await (const { row, size, inputs } of partials) {
    for (const [at, accumulator] of accumulatorsFor(row).entries()) accumulator.add(inputs[at] ?? null, size);
  }
  return [...groups.values()].map(({ row, accumulators }) => {
    return new Map([...row, ...accumulators.map((one) => [one.aggregate.label, one.result()] as const)]);
  });
}

export async function* singleRows(
  rows: AsyncIterable<Row>,
  { aggregates }: Grouping,
): AsyncGenerator<PartialGroup, void> {
  for await (const row of rows) {
    yield { row, size: 1, inputs: aggregates.map(({ column }) => (column ? valueIn(row, column) : true)) };
  }
}

/** Whether a pipeline can compute this aggregate. It can count rows, but not non-null values. */
export function storeCanCompute({ name, column }: Aggregate): boolean {
  if (name === 'count' || name === 'avg') return column?.notNull ?? true;
  return name !== 'countDistinct' && !column?.type.hasOwnOrder;
}

export async function* groupedByStore(
  rows: TableRows,
  filter: Filter,
  grouping: Grouping,
): AsyncGenerator<PartialGroup, void> {
  const { keys, aggregates } = grouping;
  if (keys.length === 0 && aggregates.every(({ name }) => name === 'count')) {
    yield { row: new Map(), size: await rows.count(filter), inputs: aggregates.map(() => true) };
    return;
  }
  for await (const member of rows.aggregate([{ $match: filter }, { $group: groupStage(grouping) }])) {
    const row = new Map(keys.map(({ label, type }, at) => [label, member(`key${at}`, type)]));
    const inputs = aggregates.map(({ name, type }, at) => {
      if (name === 'count') return true;
      return member(`any${at}`) === null ? null : member(`input${at}`, type);
    });
    yield { row, size: Number(member('size')), inputs };
  }
}

function groupStage({ keys, aggregates }: Grouping): object {
  const id = Object.fromEntries(keys.map(({ name }, at) => [`key${at}`, `$${name}`]));
  const stage: Record<string, unknown> = { _id: keys.length > 0 ? id : null, size: { $sum: 1 } };
  for (const [member, field] of Object.entries(id)) stage[member] = { $first: field };
  for (const [at, { name, column }] of aggregates.entries()) {
    if (!column || name === 'count') continue;
    stage[`input${at}`] = { [name === 'avg' ? '$sum' : `$${name}`]: `$${column.name}` };
    // The sum of no values is 0 in a pipeline, but null in SQL.
    stage[`any${at}`] = { $max: `$${column.name}` };
  }
  return stage;
}

function groupKey(row: Row, keys: readonly Column[]): string {
  const parts = keys.map((key) => {
    const value = valueIn(row, key);
    return value === null ? null : equalityKey(key.type, value);
  });
  return JSON.stringify(parts);
}

class Accumulator {
  readonly aggregate: Aggregate;
  readonly #distinct = new Set<string>();
  #count = 0;
  #value: Value | null = null;

  constructor(aggregate: Aggregate) {
    this.aggregate = aggregate;
  }

  add(input: Value | null, size: number): void {
    if (input === null) return;
    const { name, column } = this.aggregate;
    this.#count += size;
    if (!column || name === 'count') return;
    if (name === 'countDistinct') {
      this.#distinct.add(equalityKey(column.type, input));
    } else if (name === 'sum' || name === 'avg') {
      this.#value = new Big(String(input)).plus(String(this.#value ?? 0)).toFixed();
    } else if (this.#value === null || compare(column.type, input, this.#value) * (name === 'max' ? 1 : -1) > 0) {
      this.#value = input;
    }
  }

  result(): Value | null {
    const { name } = this.aggregate;
    if (name === 'count') return this.#count;
    if (name === 'countDistinct') return this.#distinct.size;
    if (name !== 'avg' || this.#value === null) return this.#value;
    return String(Number((Number(this.#value) / this.#count).toPrecision(15)));
  }
}
