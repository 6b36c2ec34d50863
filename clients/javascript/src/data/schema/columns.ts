// Column builders. A column's name defaults to its property name.

import { invalid } from '../../errors.js';
import * as input from '../../input.js';
import { ColumnBuilder } from './column.js';
import type { DataType } from './data-type.js';
import * as types from './data-types.js';

type Arguments<Options> = [name?: string, options?: Options] | [options: Options];
type NewColumn<Data> = ColumnBuilder<NoInfer<Data>, false, false>;

interface Modes {
  bigint: bigint;
  date: Date;
  number: number;
  string: string;
}

const enumValues: input.Check<string[]> = (given, argument) => {
  const values = input.listOf(input.text)(given, argument);
  if (values.length === 0) throw invalid(argument, 'must have at least one value');
  return values;
};

const dateMode = input.oneOf({ date: 'date', string: 'string' } as const);

/** Builds a column from the arguments of the functions below: a name, options, or both. */
function column<Data, Checks extends Record<string, input.Check<unknown>>>(
  given: readonly unknown[],
  checks: Checks,
  typeOf: (options: ReturnType<typeof input.members<Checks>>) => DataType,
): ColumnBuilder<Data, false, false> {
  const [name, options = {}] = input.isPlainObject(given[0]) ? [undefined, ...given] : given;
  return new ColumnBuilder({
    name: name === undefined ? undefined : input.nonEmptyText(name, 'name'),
    type: typeOf(input.members(options, checks)),
  });
}

function withoutOptions<Data>(type: DataType): (name?: string) => NewColumn<Data> {
  return (...given) => column(given, {}, () => type);
}

export const uuid = withoutOptions<string>(types.UUID);
export const boolean = withoutOptions<boolean>(types.BOOLEAN);
export const smallint = withoutOptions<number>(types.integerType(-(2 ** 15), 2 ** 15 - 1));
export const integer = withoutOptions<number>(types.integerType(-(2 ** 31), 2 ** 31 - 1));
export const doublePrecision = withoutOptions<number>(types.FLOAT);
/** Any JSON. `$type` gives it a type. */
export const jsonb = withoutOptions<unknown>(types.ANY_JSON);

export { doublePrecision as real, jsonb as json, numeric as decimal };

export function text<Data extends string = string>(...given: Arguments<{ enum?: readonly Data[] }>): NewColumn<Data> {
  return column(given, { enum: enumValues }, types.textType);
}

export function varchar<Data extends string = string>(
  ...given: Arguments<{ length?: number; enum?: readonly Data[] }>
): NewColumn<Data> {
  return column(given, { length: input.uint32, enum: enumValues }, types.textType);
}

/** With the mode `number`, the store refuses integers that a JavaScript number would round. */
export function bigint<Mode extends 'number' | 'bigint'>(
  ...given: [name: string, options: { mode: Mode }] | [options: { mode: Mode }]
): NewColumn<Modes[Mode]> {
  const checks = { mode: input.oneOf({ number: types.SAFE_INTEGER, bigint: types.BIGINT }) };
  return column(given, checks, ({ mode }) => input.required(mode, 'mode'));
}

/** An exact number of `precision` digits, of which `scale` are after the decimal point. */
export function numeric<Mode extends 'string' | 'number' = 'string'>(
  ...given: Arguments<{ precision?: number; scale?: number; mode?: Mode }>
): NewColumn<Modes[Mode]> {
  const mode = input.oneOf({ string: 'string', number: 'number' } as const);
  return column(given, { precision: input.between(1, 300), scale: input.between(0, 300), mode }, types.decimalType);
}

/** A point in time, with or without `withTimezone`. The store does not round times, so `precision` cannot be less than a `Date`'s. */
export function timestamp<Mode extends 'date' | 'string' = 'date'>(
  ...given: Arguments<{ mode?: Mode; withTimezone?: boolean; precision?: 3 | 4 | 5 | 6 }>
): NewColumn<Modes[Mode]> {
  const checks = { mode: dateMode, withTimezone: input.flag, precision: input.between(3, 6) };
  return column(given, checks, ({ mode = 'date' }) => types.timestampType(mode));
}

/** A day, such as `2026-12-20`. With the mode `date` it is that day's midnight in UTC. */
export function date<Mode extends 'date' | 'string' = 'string'>(
  ...given: Arguments<{ mode?: Mode }>
): NewColumn<Modes[Mode]> {
  return column(given, { mode: dateMode }, ({ mode = 'string' }) => types.dateType(mode));
}

export interface PgEnum<Values extends readonly string[]> {
  (name?: string): NewColumn<Values[number]>;
  readonly enumName: string;
  readonly enumValues: Values;
}

/** Defines an enum column type with these values, which sort in this order. */
export function pgEnum<const Values extends readonly string[]>(name: string, values: Values): PgEnum<Values> {
  const type = types.enumType(input.nonEmptyText(name, 'name'), enumValues(values, 'values'));
  return Object.assign(withoutOptions<Values[number]>(type), { enumName: name, enumValues: values });
}
