// The argument of `select` and `returning`: the shape of each row of the result.

import { object } from '../../input.js';
import { holdsBigint, serializable } from '../../serializable.js';
import { is } from '../kind.js';
import type { Column } from '../schema/column.js';
import { decode } from '../schema/data-type.js';
import type { DataOf, NameOf, Table, TableDefinition } from '../schema/table.js';
import type { Aggregate } from './aggregates.js';
import { belongsTo, idLabel, valueIn, type Expression, type Row } from './expression.js';

export interface Selection<Tables extends string = string> {
  readonly [name: string]: Expression<unknown, Tables> | Table<Tables> | Selection<Tables>;
}

/** A result row. `Optional` is the union of the names of left-joined tables. */
export type Selected<S, Optional extends string = never> = { -readonly [K in keyof S]: Member<S[K], Optional> } & {};

type Member<M, Optional extends string> = M extends Aggregate
  ? DataOf<M>
  : M extends Column
    ? DataOf<M> | NullIf<M['_']['table'], Optional>
    : M extends Table
      ? M['$inferSelect'] | NullIf<NameOf<M>, Optional>
      : [OnlyTableOf<M, Optional>] extends [never]
        ? Selected<M, Optional>
        : Selected<M> | null;

type NullIf<Name, Optional> = Name extends Optional ? null : never;

/** The table that all members of an object belong to. */
type OnlyTableOf<M, Name extends string> = Name extends unknown
  ? M[keyof M] extends Column<unknown, boolean, Name>
    ? Name
    : never
  : never;

export interface Shape {
  expressions: Expression[];
  resultOf(row: Row): unknown;
}

/** A nested object whose members all belong to one `optional` table is null if the row has no match in that table. */
export function shapeOf(selection: unknown, argument: string, optional: readonly TableDefinition[] = []): Shape {
  const members = Object.entries(object(selection, argument)).map(([name, member]) => {
    return { name, ...memberShape(member, `${argument}.${name}`, optional) };
  });
  return {
    expressions: members.flatMap(({ expressions }) => expressions),
    resultOf: (row) => {
      const result = Object.fromEntries(members.map(({ name, resultOf }) => [name, resultOf(row)]));
      // Add `toJSON` only if needed: React requires plain objects for the props of client components.
      return Object.values(result).some(holdsBigint) ? serializable(result) : result;
    },
  };
}

function memberShape(member: unknown, argument: string, optional: readonly TableDefinition[]): Shape {
  if (is(member, 'column') || is(member, 'aggregate')) {
    return { expressions: [member], resultOf: (row) => decode(member.type, valueIn(row, member)) };
  }
  const shape = shapeOf(member, argument, optional);
  const parts = Object.values(member as Record<string, Expression>);
  const source = optional.find((table) => parts.every((part) => belongsTo(part, table)));
  return source ? { ...shape, resultOf: (row) => (row.has(idLabel(source)) ? shape.resultOf(row) : null) } : shape;
}
