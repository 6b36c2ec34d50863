// Presents the documents of a collection as table rows. Statements make all their store calls through this.

import type { Collection } from '../../collection.js';
import type { JsonText } from '../../json.js';
import { parseExact } from '../../numbers.js';
import { idLabel, type Row } from '../query/expression.js';
import type { Column } from '../schema/column.js';
import { toExtendedJson, type DataType, type Value } from '../schema/data-type.js';
import { ANY_JSON } from '../schema/data-types.js';
import type { TableDefinition } from '../schema/table.js';
import { chunks, keyChunks, MAX_ITEMS } from './chunks.js';
import type { Filter } from './filter.js';

export type Values = ReadonlyMap<Column, Value | null>;

export interface Change {
  set: Values;
  increment?: Values;
}

export interface Search {
  filter: Filter;
  /** Default: all. */
  columns?: readonly Column[];
  sort?: { field: string; order: 'asc' | 'desc' }[];
  skip?: number;
  limit?: number;
}

/** Reads a member of a document. The numbers of an exact type are returned as strings, with all their digits. */
export type Members = (name: string, type?: DataType) => Value | null;

export class TableRows {
  readonly #table: TableDefinition;
  /** Has the option `raw`, so its documents are `JsonText`. */
  readonly #collection: Collection;

  constructor(table: TableDefinition, collection: Collection) {
    this.#table = table;
    this.#collection = collection;
  }

  idOf(row: Row): string {
    return String(row.get(idLabel(this.#table)));
  }

  async *find({ filter, columns = this.#table.columns, ...range }: Search): AsyncGenerator<Row, void> {
    const fields = ['_id', ...columns.map(({ name }) => name)];
    const isWhole = columns.length >= this.#table.columns.length;
    const projection: {} | undefined = isWhole ? undefined : Object.fromEntries(fields.map((field) => [field, 1]));
    for await (const document of this.#collection.find(filter as {}, { ...range, projection })) {
      yield this.#rowOf(document, columns);
    }
  }

  /** The rows that exist, in the order of the ids. */
  async get(ids: readonly string[], columns?: readonly Column[]): Promise<Row[]> {
    const found = new Map<string, Row>();
    for (const filter of idFilters(ids)) {
      for await (const row of this.find({ filter, columns })) found.set(this.idOf(row), row);
    }
    return ids.flatMap((id) => found.get(id) ?? []);
  }

  count(filter: Filter): Promise<number> {
    return this.#collection.count(filter as {});
  }

  async *aggregate(pipeline: object[]): AsyncGenerator<Members, void> {
    for await (const result of this.#collection.aggregate(pipeline as [])) yield membersOf(result);
  }

  /** Inserts the rows, and returns their ids. */
  async insert(rows: readonly Values[]): Promise<string[]> {
    const ids: string[] = [];
    for (const some of chunks(rows, MAX_ITEMS)) ids.push(...(await this.#collection.insertMany(some.map(fieldsOf))));
    return ids;
  }

  /** Returns how many rows have matched. */
  async update(filter: Filter, change: Change): Promise<number> {
    return (await this.#collection.update(filter as {}, updateOf(change))).matched;
  }

  /** Updates the first matching row, and returns the updated row. */
  async updateFirst(filter: Filter, change: Change): Promise<Row[]> {
    const document = await this.#collection.findAndUpdate(filter as {}, updateOf(change));
    return document ? [this.#rowOf(document, this.#table.columns)] : [];
  }

  /** Returns how many rows were deleted, including cascaded deletes in other tables. */
  delete(filter: Filter): Promise<number> {
    return this.#collection.delete(filter as {});
  }

  #rowOf(document: unknown, columns: readonly Column[]): Row {
    const member = membersOf(document);
    const row = new Map(columns.map(({ label, name, type }) => [label, member(name, type)]));
    return row.set(idLabel(this.#table), member('_id'));
  }
}

export function idFilters(ids: readonly string[]): Filter[] {
  return keyChunks(ids).map((some) => ({ _id: { $in: some } }));
}

function fieldsOf(values: Values): Record<string, unknown> {
  return Object.fromEntries([...values].map(([{ name, type }, value]) => [name, toExtendedJson(type, value)]));
}

function updateOf({ set, increment }: Change): Record<string, unknown> {
  return { ...(set.size && { $set: fieldsOf(set) }), ...(increment?.size && { $inc: fieldsOf(increment) }) };
}

function membersOf(document: unknown): Members {
  const { text } = document as JsonText;
  const plain = JSON.parse(text) as Record<string, Value | null>;
  let exact: typeof plain | undefined;
  let withBigints: typeof plain | undefined;
  return (name, type) => {
    if (!Object.hasOwn(plain, name)) return null;
    if (type === ANY_JSON) return (withBigints ??= parseExact(text) as typeof plain)[name] ?? null;
    if (!type?.isExact) return plain[name] ?? null;
    exact ??= JSON.parse(text, (_, value, { source }) => (typeof value === 'number' ? source : value)) as typeof plain;
    return exact[name] ?? null;
  };
}
