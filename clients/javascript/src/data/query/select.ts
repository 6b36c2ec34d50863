// The builder of `db.select()`.

import { invalid } from '../../errors.js';
import { between } from '../../input.js';
import { is, ofKind } from '../kind.js';
import { joinOf, type Join } from '../run/join.js';
import { read, type Query } from '../run/read.js';
import type { Session } from '../run/session.js';
import type { Column } from '../schema/column.js';
import { definitionOf, type NameOf, type Table, type TableDefinition } from '../schema/table.js';
import { refuse, unsupported, USE_JOINS, USE_TWO_QUERIES } from '../unsupported.js';
import { scalarColumn } from './aggregates.js';
import { allOf, type Condition } from './conditions.js';
import { checkColumns, columnsOf, type Expression } from './expression.js';
import { orderingOf, type Ordering } from './ordering.js';
import { expressionsOf } from './predicate.js';
import { shapeOf, type Selected, type Selection, type Shape } from './selection.js';
import { Statement } from './statement.js';

const rowNumber = between(0, Number.MAX_SAFE_INTEGER);

/** Without a selection: the columns of the table, or with joins a member for each table. */
type ResultRow<S, From extends Table, Joined extends Table, Optional extends string> = S extends undefined
  ? [Joined] extends [never]
    ? From['$inferSelect']
    : Selected<{ [T in From | Joined as NameOf<T>]: T }, Optional>
  : Selected<S, Optional>;

export interface SelectFrom<S> {
  from<T extends Table>(table: T): Select<S, T>;
}

export class Select<
  S,
  From extends Table,
  Joined extends Table = never,
  Optional extends string = never,
> extends Statement<ResultRow<S, From, Joined, Optional>[]> {
  readonly #table: TableDefinition;
  readonly #selection: Selection | undefined;
  readonly #isDistinct: boolean;
  #joins: Join[] = [];
  #where = allOf();
  #groupBy: Column[] = [];
  #having = allOf();
  #order: Ordering[] = [];
  #offset = 0;
  #limit = Infinity;

  readonly rightJoin = unsupported('rightJoin', 'swap the tables, and use leftJoin()');
  readonly fullJoin = unsupported('fullJoin', USE_TWO_QUERIES);
  readonly crossJoin = unsupported('crossJoin', USE_TWO_QUERIES);
  readonly union = unsupported('union', USE_TWO_QUERIES);
  readonly unionAll = unsupported('unionAll', USE_TWO_QUERIES);
  readonly intersect = unsupported('intersect', USE_TWO_QUERIES);
  readonly except = unsupported('except', USE_TWO_QUERIES);
  readonly as = unsupported('subqueries', USE_JOINS);
  readonly for = unsupported('for', 'leave it out; a transaction runs again if others change what it has read');

  /** @internal */
  constructor(session: Session, table: From, options: { selection?: Selection; isDistinct: boolean }) {
    super(session);
    this.#table = definitionOf(table);
    this.#selection = options.selection;
    this.#isDistinct = options.isDistinct;
  }

  /** `on` must require that a column of the table equals one of an earlier table, as a reference does. */
  innerJoin<T extends Table>(
    table: T,
    on: Condition<NameOf<From | Joined | NoInfer<T>>> | undefined,
  ): Select<S, From, Joined | T, Optional> {
    return this.#join('inner', table, on);
  }

  /** Like `innerJoin`, but keeps rows without a match. */
  leftJoin<T extends Table>(
    table: T,
    on: Condition<NameOf<From | Joined | NoInfer<T>>> | undefined,
  ): Select<S, From, Joined | T, Optional | NameOf<T>> {
    return this.#join('left', table, on);
  }

  /** Adds a condition, combined with earlier ones by AND. */
  where(...conditions: [Condition<NameOf<From | Joined>> | undefined]): this {
    this.#where = allOf(this.#where, ...conditions);
    return this;
  }

  groupBy(...columns: Column<unknown, boolean, NameOf<From | Joined>>[]): this {
    this.#groupBy = columns.map((column) => scalarColumn(column, 'groupBy'));
    return this;
  }

  having(condition: Condition<NameOf<From | Joined>> | undefined): this {
    this.#having = allOf(this.#having, condition);
    return this;
  }

  orderBy(...order: (Ordering<NameOf<From | Joined>> | Expression<unknown, NameOf<From | Joined>>)[]): this {
    this.#order = order.map((key) => orderingOf(key, 'orderBy'));
    return this;
  }

  limit(rows: number): this {
    this.#limit = rowNumber(rows, 'limit');
    return this;
  }

  offset(rows: number): this {
    this.#offset = rowNumber(rows, 'offset');
    return this;
  }

  /** @internal */
  protected compile(): (session: Session) => Promise<unknown> {
    const shape = this.#shape();
    const where = this.#where.predicate;
    const sortKeys = this.#order.map(({ expression }) => expression);
    const outputs = [...shape.expressions, ...sortKeys, ...expressionsOf(this.#having.predicate)];
    checkColumns([...columnsOf(outputs), ...this.#groupBy, ...expressionsOf(where)], this.#tables());
    const query: Query = {
      table: this.#table,
      joins: this.#joins,
      where,
      outputs,
      grouping: this.#grouping(shape.expressions, outputs),
      order: this.#order,
      offset: this.#offset,
      limit: this.#limit,
    };
    return async (session) => (await read(session, query)).map(shape.resultOf);
  }

  #tables(): TableDefinition[] {
    return [this.#table, ...this.#joins.map(({ table }) => table)];
  }

  #join<Next>(kind: Join['kind'], given: Table, on: unknown): Next {
    const table = definitionOf(given);
    const { predicate } = ofKind(on, 'condition', 'on');
    if (this.#tables().some(({ name }) => name === table.name)) {
      throw invalid(table.name, 'is in the query already; give it another name with alias()');
    }
    checkColumns(expressionsOf(predicate), [...this.#tables(), table]);
    this.#joins = [...this.#joins, joinOf(kind, table, predicate)];
    return this as unknown as Next;
  }

  #shape(): Shape {
    const byTable = Object.fromEntries(this.#tables().map(({ name, byProperty }) => [name, byProperty]));
    const everything = this.#joins.length > 0 ? byTable : this.#table.byProperty;
    const optional = this.#joins.filter(({ kind }) => kind === 'left').map(({ table }) => table);
    return shapeOf(this.#selection ?? everything, 'select', optional);
  }

  #grouping(selected: readonly Expression[], outputs: readonly Expression[]): Query['grouping'] {
    const having = this.#having.predicate;
    const aggregates = outputs.filter((output) => is(output, 'aggregate'));
    const isGrouped = aggregates.length > 0 || this.#groupBy.length > 0 || expressionsOf(having).length > 0;
    if (!isGrouped && !this.#isDistinct) return undefined;
    if (isGrouped && this.#isDistinct) refuse('selectDistinct with groups', 'use select()');
    const keys = isGrouped ? this.#groupBy : selected.map((column) => scalarColumn(column, 'selectDistinct'));
    const loose = outputs.find((output) => is(output, 'column') && !isDeterminedBy(keys, output));
    if (loose) throw invalid(loose.label, isGrouped ? 'must be in groupBy(), or in an aggregate' : 'must be selected');
    return { keys, aggregates, having };
  }
}

/** Whether all rows of a group have the same value in a column. */
function isDeterminedBy(keys: readonly Column[], column: Column): boolean {
  const { primaryKey } = column.table;
  return keys.includes(column) || (primaryKey.length > 0 && primaryKey.every((part) => keys.includes(part)));
}
