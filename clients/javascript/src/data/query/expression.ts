// What a query can select, compare and sort by: a column or an aggregate.

import { invalid } from '../../errors.js';
import { is, ofKind } from '../kind.js';
import type { Column } from '../schema/column.js';
import { isScalar, type Value } from '../schema/data-type.js';
import type { TableDefinition } from '../schema/table.js';
import { refuse } from '../unsupported.js';
import type { Aggregate } from './aggregates.js';

export type Expression<Data = unknown, Tables extends string = string> =
  Column<Data, boolean, Tables> | Aggregate<Data, boolean, Tables>;

/** The default for the names of tables, so that a variable of the type `Condition` fits every query. */
// oxlint-disable-next-line typescript/no-explicit-any
export type AnyTables = any;

/** A row during query execution: its values by expression label, and its document ids. A missing entry means null. */
export type Row = ReadonlyMap<string, Value | null>;

/** The label under which a row holds its document id for this table. */
export function idLabel(table: TableDefinition): string {
  return `id(${table.name})`;
}

export function valueIn(row: Row, expression: Expression): Value | null {
  return row.get(expression.label) ?? null;
}

export function expressionOf(given: unknown, argument: string): Expression {
  return is(given, 'aggregate') ? given : ofKind(given, 'column', argument);
}

/** An expression whose values have an order. */
export function scalarOf(given: unknown, operation: string): Expression {
  const expression = expressionOf(given, operation);
  if (isScalar(expression.type)) return expression;
  return refuse(`${operation} on ${expression.label}`, 'it holds JSON or an array; give the value a column of its own');
}

/** The distinct columns that the expressions read. */
export function columnsOf(expressions: readonly Expression[]): Column[] {
  return [...new Set(expressions.flatMap((one) => (is(one, 'aggregate') ? (one.column ?? []) : one)))];
}

export function belongsTo(expression: Expression, table: TableDefinition): expression is Column {
  return is(expression, 'column') && expression.table.name === table.name;
}

/** Throws `InvalidArgument` unless every expression is a column of one of these tables. */
export function checkColumns(expressions: readonly Expression[], tables: readonly TableDefinition[]): void {
  const stranger = expressions.find((expression) => !tables.some((table) => belongsTo(expression, table)));
  if (stranger) throw invalid(stranger.label, `is no column of ${tables.map(({ name }) => name).join(' or ')}`);
}
