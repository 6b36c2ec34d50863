// Joins a table to a stream of rows: a hash join per batch, which fetches the rows that have the batch's keys.

import { belongsTo, valueIn, type Expression, type Row } from '../query/expression.js';
import { conjunctsOf, junction, membership, type Predicate } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import { equalityKey, isNumeric, type Value } from '../schema/data-type.js';
import type { TableDefinition } from '../schema/table.js';
import { refuse } from '../unsupported.js';
import { keyChunks } from './chunks.js';
import { matcherOf } from './evaluate.js';
import { pushDown } from './filter.js';
import type { Session } from './session.js';

export interface Join {
  kind: 'inner' | 'left';
  table: TableDefinition;
  on: Predicate;
  /** A column of the joined table, and one of an earlier table, which `on` requires to be equal. */
  key: Column;
  earlierKey: Expression;
}

export function joinOf(kind: Join['kind'], table: TableDefinition, on: Predicate): Join {
  for (const part of conjunctsOf(on)) {
    if (part.test !== 'columns' || part.operator !== '$eq') continue;
    const sides = [part.subject, part.other];
    const key = sides.find((side) => belongsTo(side, table));
    const earlierKey = sides.find((side) => !belongsTo(side, table));
    if (key && earlierKey) return { kind, table, on, key, earlierKey };
  }
  return refuse(`this join of ${table.name}`, 'it needs eq() of one of its columns and one of an earlier table');
}

/** Yields the joined rows in input order. `columns` are the columns to read from the joined table. */
export async function* joined(
  session: Session,
  batches: AsyncIterable<Row[]>,
  join: Join,
  columns: readonly Column[],
): AsyncGenerator<Row, void> {
  const matches = matcherOf(junction('and', pushDown(join.on, join.table).residual));
  for await (const batch of batches) {
    const partners = await partnersOf(session, batch, join, columns);
    for (const row of batch) {
      const value = valueIn(row, join.earlierKey);
      const candidates = value === null ? [] : (partners.get(equalityKey(join.key.type, value)) ?? []);
      const pairs = candidates.map((partner) => new Map([...row, ...partner])).filter(matches);
      yield* pairs.length === 0 && join.kind === 'left' ? [row] : pairs;
    }
  }
}

/** Fetches the matching rows of the joined table, grouped by join key. */
async function partnersOf(
  session: Session,
  batch: readonly Row[],
  { table, on, key, earlierKey }: Join,
  columns: readonly Column[],
): Promise<Map<string, Row[]>> {
  const values = batch.map((row) => valueIn(row, earlierKey)).filter((value) => value !== null);
  const partners = new Map(values.map((value) => [equalityKey(key.type, value), [] as Row[]]));
  // Numbers of different types are joined by their value: 1.00 is the id 1.
  const spelled = isNumeric(key.type) ? values.map((value) => equalityKey(key.type, value)) : values;
  const keys = isNumeric(key.type) && !key.type.isExact ? spelled.map(Number) : spelled;
  const distinct = new Map(keys.map((value) => [equalityKey(key.type, value), value]));
  for (const some of keyChunks([...distinct.values()])) {
    const { filter } = pushDown(junction('and', [membership(key, some), on]), table);
    for await (const row of session.rowsOf(table).find({ filter, columns })) {
      partners.get(equalityKey(key.type, valueIn(row, key) as Value))?.push(row);
    }
  }
  return partners;
}
