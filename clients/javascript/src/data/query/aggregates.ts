// Aggregate functions. They skip `null`; without values, all but the counts are `null`.

import { invalid } from '../../errors.js';
import { KIND, ofKind } from '../kind.js';
import type { Column } from '../schema/column.js';
import { decode, isNumeric, type DataType } from '../schema/data-type.js';
import { decimalType, SAFE_INTEGER } from '../schema/data-types.js';
import { scalarOf } from './expression.js';

export type AggregateName = 'count' | 'countDistinct' | 'sum' | 'avg' | 'min' | 'max';

type ColumnOf<Tables extends string, Data = unknown> = Column<Data, boolean, Tables>;

export class Aggregate<Data = unknown, NotNull extends boolean = boolean, Tables extends string = string> {
  readonly [KIND] = 'aggregate';
  /** Used only for type inference. */
  declare readonly _: { data: Data; notNull: NotNull; table: Tables };
  /** @internal */
  readonly name: AggregateName;
  /** @internal Absent if it counts rows. */
  readonly column: Column | undefined;
  /** @internal */
  readonly type: DataType;
  /** @internal */
  readonly label: string;

  /** @internal */
  constructor(name: AggregateName, column: Column | undefined, type: DataType) {
    this.name = name;
    this.column = column;
    this.type = type;
    this.label = `${name}(${column?.label ?? ''})`;
  }

  /** Converts the result unless it is `null`, as in `sum(orders.total).mapWith(Number)`. */
  mapWith<Mapped>(convert: (value: Data) => Mapped): Aggregate<Mapped, NotNull, Tables> {
    const type: DataType = { ...this.type, decode: (value) => convert(decode(this.type, value) as Data) };
    return new Aggregate(this.name, this.column, type);
  }
}

/** Counts the rows, or only those in which `column` is not `null`. */
export function count<Tables extends string = never>(
  column?: ColumnOf<Tables>,
): Aggregate<number, true, NoInfer<Tables>> {
  return new Aggregate('count', column && ofKind(column, 'column', 'count'), SAFE_INTEGER);
}

export function countDistinct<Tables extends string>(column: ColumnOf<Tables>): Aggregate<number, true, Tables> {
  return new Aggregate('countDistinct', scalarColumn(column, 'countDistinct'), SAFE_INTEGER);
}

/** The exact sum, as a string. */
export function sum<Tables extends string>(column: ColumnOf<Tables>): Aggregate<string, false, Tables> {
  return new Aggregate('sum', numericColumn(column, 'sum'), decimalType({ scale: column.type.scale }));
}

/** The mean as a string, rounded to 15 digits. */
export function avg<Tables extends string>(column: ColumnOf<Tables>): Aggregate<string, false, Tables> {
  return new Aggregate('avg', numericColumn(column, 'avg'), decimalType({}));
}

export function min<Data, Tables extends string>(column: ColumnOf<Tables, Data>): Aggregate<Data, false, Tables> {
  return new Aggregate('min', scalarColumn(column, 'min'), column.type);
}

export function max<Data, Tables extends string>(column: ColumnOf<Tables, Data>): Aggregate<Data, false, Tables> {
  return new Aggregate('max', scalarColumn(column, 'max'), column.type);
}

export function scalarColumn(given: unknown, operation: string): Column {
  return ofKind(scalarOf(given, operation), 'column', operation);
}

function numericColumn(given: unknown, operation: string): Column {
  const column = ofKind(given, 'column', operation);
  if (!isNumeric(column.type)) throw invalid(operation, `needs numbers, which ${column.label} does not hold`);
  return column;
}
