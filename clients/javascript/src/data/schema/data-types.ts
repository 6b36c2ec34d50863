// The types that columns can have.

import Big from 'big.js';

import { isDate, toDate } from '../../dates.js';
import { invalid } from '../../errors.js';
import { between, flag, hasMembers, kindOf, listOf, text, type Check } from '../../input.js';
import { json, JsonText } from '../../json.js';
import { parseExact } from '../../numbers.js';
import { decode, type DataType, type Value } from './data-type.js';

const UUID_FORM = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/;
const DECIMAL_FORM = /^-?(\d+(\.\d*)?|\.\d+)(e[+-]?\d{1,3})?$/i;
const TIMESTAMP_FORM = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(?:(:\d\d)(?:\.(\d+))?)?(?:Z|([+-]\d\d):?(\d\d)?)?)?$/i;
/** Matches a member name that would make the store convert the object as Extended JSON. */
const EXTENDED_JSON = /[{,]"(\$(?:oid|uuid|date|number(?:Int|Long|Double|Decimal)))":/;

export const BOOLEAN: DataType = { rules: { type: 'boolean' }, encode: flag };

export const UUID: DataType = {
  rules: { type: 'uuid' },
  encode(value, argument) {
    const canonical = text(value, argument).toLowerCase();
    if (!UUID_FORM.test(canonical)) throw invalid(argument, 'must be a UUID, with its four hyphens');
    return canonical;
  },
};

export const FLOAT: DataType = {
  rules: { type: 'number' },
  encode(value, argument) {
    if (typeof value === 'number' && Number.isFinite(value)) return value;
    throw invalid(argument, `must be a finite number, not ${kindOf(value)}`);
  },
};

export const BIGINT: DataType = {
  rules: { type: 'integer' },
  isExact: true,
  encode(value, argument) {
    if (typeof value === 'bigint' && BigInt.asIntN(64, value) === value) return String(value);
    throw invalid(argument, 'must be a bigint from -2^63 to 2^63 - 1');
  },
  decode: (digits: string) => BigInt(new Big(digits).toFixed()),
};

export const ANY_JSON: DataType = {
  rules: {},
  encode(value, argument) {
    const written = json(value, argument);
    const name = EXTENDED_JSON.exec(written)?.[1];
    if (name) throw invalid(argument, `must not have a member ${name}, which the store would read as Extended JSON`);
    return (value instanceof JsonText ? parseExact(written) : withDatesAsText(value)) as Value;
  },
};

/** A copy of valid JSON data, in which each date is a string, as `JSON.stringify` writes it. */
function withDatesAsText(value: unknown): unknown {
  if (isDate(value)) return value.toJSON();
  if (Array.isArray(value)) return value.map(withDatesAsText);
  if (!hasMembers(value)) return value;
  const defined = Object.entries(value).filter(([, member]) => member !== undefined);
  return Object.fromEntries(defined.map(([name, member]) => [name, withDatesAsText(member)]));
}

export const SAFE_INTEGER = integerType(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

export function integerType(minimum: number, maximum: number): DataType {
  return { rules: { type: 'integer', minimum, maximum }, encode: between(minimum, maximum) };
}

export function textType(options: { length?: number; enum?: string[] }): DataType {
  return { rules: { type: 'string', maxLength: options.length, enum: options.enum }, encode: text };
}

/** An enum type, whose values sort in the order in which they are listed. */
export function enumType(name: string, values: string[]): DataType {
  return {
    rules: { type: 'string', enum: values },
    hasOwnOrder: true,
    encode(value, argument) {
      if (typeof value === 'string' && values.includes(value)) return value;
      throw invalid(argument, `must be a value of the enum ${name}: ${values.join(', ')}`);
    },
    sortKey: (value: string) => values.indexOf(value),
  };
}

export function decimalType(options: { precision?: number; scale?: number; mode?: 'string' | 'number' }): DataType {
  const { precision, mode } = options;
  const scale = options.scale ?? (precision === undefined ? undefined : 0);
  const bound = precision === undefined ? undefined : Number(`1e${precision - (scale ?? 0)}`);
  return {
    rules: { type: 'decimal', ...(bound && { exclusiveMinimum: -bound, exclusiveMaximum: bound }) },
    scale,
    isExact: true,
    encode(value, argument) {
      const digits = typeof value === 'number' ? String(value) : text(value, argument);
      if (!DECIMAL_FORM.test(digits)) throw invalid(argument, 'must be a decimal number, such as 19.90');
      return withoutExponent(digits, 0);
    },
    round: (digits: string) =>
      scale === undefined ? digits : new Big(digits).round(scale, Big.roundHalfUp).toFixed(scale),
    decode: (digits: string) => (mode === 'number' ? Number(digits) : withoutExponent(digits, scale ?? 0)),
  };
}

/** Writes a number with all of its decimal places, and at least `scale`. */
function withoutExponent(digits: string, scale: number): string {
  const [mantissa = '', exponent = 0] = digits.split(/e/i);
  const places = (mantissa.split('.')[1]?.length ?? 0) - Number(exponent);
  return new Big(digits).toFixed(Math.max(places, scale));
}

export function timestampType(mode: 'date' | 'string'): DataType {
  return {
    rules: { type: 'datetime' },
    encode: mode === 'date' ? dateAsText : timestampInUtc,
    decode: (value: string) => (mode === 'date' ? toDate(value) : value),
    // Normalise first, since clients in other languages write UTC offsets and microseconds.
    sortKey: (value: string) => timestampInUtc(value, 'timestamp').replace(/0*Z$/, ''),
  };
}

export function dateType(mode: 'date' | 'string'): DataType {
  return {
    rules: { type: 'date' },
    encode(value, argument) {
      const day = mode === 'date' ? dateAsText(value, argument).slice(0, 10) : text(value, argument);
      if (!isDay(day)) throw invalid(argument, 'must be a date, such as 2026-12-20');
      return day;
    },
    decode: (value: string) => (mode === 'date' ? new Date(value) : value),
  };
}

function isDay(day: string): boolean {
  return new Date(day).toJSON()?.slice(0, 10) === day;
}

const dateAsText: Check<string> = (value, argument) => {
  if (!isDate(value)) {
    throw invalid(argument, `must be a Date, not ${kindOf(value)}`);
  }
  return JSON.parse(json(value, argument)) as string;
};

/** Takes RFC 3339 and the form that PostgreSQL prints. A time without a zone is in UTC. */
const timestampInUtc: Check<string> = (value, argument) => {
  const [, day = '', minute = '00:00', second = ':00', fraction = '', zoneHours = '+00', zoneMinutes = '00'] =
    TIMESTAMP_FORM.exec(text(value, argument)) ?? [];
  const instant = isDay(day) && new Date(`${day}T${minute}${second}${zoneHours}:${zoneMinutes}`).toJSON();
  if (!instant) throw invalid(argument, 'must be a time, such as 2026-12-20T12:00:00Z');
  return instant.replace('000Z', `${fraction.padEnd(3, '0')}Z`);
};

/** Store types that have different names in JSON Schema, which is used for array element rules. */
const JSON_SCHEMA_TYPES: Record<string, object> = {
  uuid: { type: 'string', pattern: UUID_FORM.source },
  datetime: { type: 'string', format: 'date-time' },
  date: { type: 'string', format: 'date' },
  decimal: { type: 'number' },
};

export function arrayType(element: DataType): DataType {
  return {
    rules: { type: 'array', items: { ...element.rules, ...JSON_SCHEMA_TYPES[element.rules.type ?? ''] } },
    element,
    isExact: element.isExact,
    encode: listOf(element.encode),
    round: (items: Value[]) => items.map((item) => element.round?.(item) ?? item),
    decode: (items: Value[]) => items.map((item) => decode(element, item)),
  };
}
