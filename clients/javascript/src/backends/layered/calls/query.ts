// Filters and sorts, with the same semantics as on a node. One difference: fractions are compared as JavaScript numbers.

import { parseWithDeclaredDates } from '../../../dates.js';
import { expected, invalid, refused } from '../../../errors.js';
import {
  FilterOperator as Operator,
  type FieldCondition,
  type Filter,
  type SortField,
  type StorageEntry,
} from '../../../generated/meshstore/v1/storage_pb.js';
import { hasMembers, isPlainObject } from '../../../input.js';
import { parseExact } from '../../../numbers.js';
import { compareTexts } from '../records/layout.js';
import { dateOperand, type DateOperand } from './date-operand.js';
import { splitEscaped } from './rules.js';
import { parseJson } from './texts.js';

/** A value with its JSON parsed. Bytes have no `$value`. */
export interface Row {
  entry: StorageEntry;
  $key: string;
  $value: unknown;
  $metadata: unknown;
}

/** The key that determines a value's position in a sorted list. */
export interface SortKey {
  key: string;
  fields: unknown[];
}

interface Order {
  keyOf: (row: Row) => SortKey;
  compare: (left: SortKey, right: SortKey) => number;
}

type Predicate<T> = (subject: T) => boolean;

export function rowOf(entry: StorageEntry): Row {
  const { value } = expected(entry.value);
  const $metadata = parseExact(entry.metadata?.attributesJson ?? '{}');
  return { entry, $key: entry.key, $value: value.case === 'json' ? parseExact(value.value) : undefined, $metadata };
}

/** Validates a filter, and returns its predicate. Without a filter everything matches. */
export function compileFilter(given: Filter | undefined, argument = 'filter'): Predicate<Row> {
  const filter = given?.filter;
  switch (filter?.case) {
    case 'all': {
      const tests = filter.value.filters.map((part, index) => compileFilter(part, `${argument}.and[${index}]`));
      return (row) => tests.every((test) => test(row));
    }
    case 'any': {
      if (filter.value.filters.length === 0) throw invalid(`${argument}.or`, 'must not be empty');
      const tests = filter.value.filters.map((part, index) => compileFilter(part, `${argument}.or[${index}]`));
      return (row) => tests.some((test) => test(row));
    }
    case 'not': {
      const test = compileFilter(filter.value, `${argument}.not`);
      return (row) => !test(row);
    }
    case 'field': {
      if (filter.value.likeMongodb || filter.value.operator === Operator.MATCHES)
        throw refused("this backend has no filters in MongoDB's notation; use field, operator and value");
      const read = readerOf(filter.value.field, `${argument}.field`);
      const test = conditionOf(filter.value, `${argument}.value`);
      return (row) => read(row) !== undefined && test(read(row));
    }
    default:
      return () => true;
  }
}

/** Validates sort fields, and returns their order. Values that lack a sort field come last in both directions. */
export function compileSort(fields: SortField[]): Order {
  const readers = fields.map(({ field }, index) => readerOf(field, `sort[${index}]`));
  return {
    keyOf: (row) => ({ key: row.$key, fields: readers.map((read) => read(row)) }),
    compare: (left, right) => {
      for (const [index, { descending }] of fields.entries()) {
        const one = left.fields[index];
        const other = right.fields[index];
        const missing = Number(one === undefined) - Number(other === undefined);
        const order = missing || (descending ? compare(other, one) : compare(one, other));
        if (order !== 0) return order;
      }
      return compareTexts(left.key, right.key);
    },
  };
}

function readerOf(field: string, argument: string): (row: Row) => unknown {
  const steps = splitEscaped(field, '.', argument);
  if (steps.includes('')) throw invalid(argument, 'must be a path without empty names, like address.city');
  const [root = ''] = steps;
  if (field === '$key') return (row) => row.$key;
  if (root === '$value' || root === '$metadata') return (row) => steps.slice(1).reduce(memberOf, row[root]);
  if (root.startsWith('$')) throw invalid(argument, 'may begin with $ only as $key, $value or $metadata');
  return (row) => steps.reduce(memberOf, row.$value);
}

function memberOf(value: unknown, step: string): unknown {
  if (Array.isArray(value)) return /^\d+$/.test(step) ? value[Number(step)] : undefined;
  return isPlainObject(value) && Object.hasOwn(value, step) ? value[step] : undefined;
}

function conditionOf({ operator, valueJson }: FieldCondition, argument: string): Predicate<unknown> {
  parseJson(argument, valueJson);
  const operand = parseExact(valueJson);
  const withDates = parseWithDeclaredDates(valueJson, []);
  const date = dateOperand(withDates, argument);
  switch (operator) {
    case Operator.EQ:
    case Operator.NE:
      return (value) => matches(value, operand, date) === (operator === Operator.EQ);
    case Operator.IN:
    case Operator.NIN: {
      if (!Array.isArray(operand)) throw invalid(argument, 'must be a list');
      const dates = (withDates as unknown[]).map((item) => dateOperand(item, argument));
      return (value) => operand.some((item, at) => matches(value, item, dates[at])) === (operator === Operator.IN);
    }
    case Operator.STARTS_WITH:
    case Operator.ENDS_WITH: {
      if (typeof operand !== 'string') throw invalid(argument, 'must be a string');
      const method = operator === Operator.STARTS_WITH ? 'startsWith' : 'endsWith';
      return (value) => typeof value === 'string' && value[method](operand);
    }
    case Operator.CONTAINS:
      if (!date && hasMembers(operand)) throw invalid(argument, 'must not be a list or an object');
      return (value) =>
        Array.isArray(value)
          ? value.some((item) => matches(item, operand, date))
          : !date && typeof value === 'string' && typeof operand === 'string' && value.includes(operand);
    default: {
      if (!date && typeof operand === 'object') throw invalid(argument, 'must be a number, a string, true or false');
      const sign = operator === Operator.GT || operator === Operator.GTE ? 1 : -1;
      const orEqual = operator === Operator.GTE || operator === Operator.LTE;
      const orderOf = date ?? ((value) => (rankOf(value) === rankOf(operand) ? compare(value, operand) : undefined));
      return (value) => {
        const order = orderOf(value);
        return order !== undefined && (sign * order > 0 || (orEqual && order === 0));
      };
    }
  }
}

function matches(value: unknown, operand: unknown, date: DateOperand | undefined): boolean {
  return date ? date(value) === 0 : equal(value, operand);
}

function equal(left: unknown, right: unknown): boolean {
  if (Array.isArray(left) && Array.isArray(right)) {
    return left.length === right.length && left.every((item, index) => equal(item, right[index]));
  }
  if (!isPlainObject(left) || !isPlainObject(right)) return !hasMembers(left) && compare(left, right) === 0;
  const names = Object.keys(left);
  return names.length === Object.keys(right).length && names.every((name) => equal(left[name], memberOf(right, name)));
}

/** Orders by type first: null, booleans, numbers, strings, lists, objects. All lists tie, and so do all objects. */
function compare(left: unknown, right: unknown): number {
  if (rankOf(left) !== rankOf(right)) return rankOf(left) - rankOf(right);
  if (typeof left === 'string' && typeof right === 'string') return compareTexts(left, right);
  if (typeof left === 'object') return 0;
  // These operators compare a `bigint` with a `number` exactly.
  const [one, other] = [left, right] as [number, number];
  return Number(one > other) - Number(one < other);
}

function rankOf(value: unknown): number {
  const type = value === null ? 'null' : Array.isArray(value) ? 'list' : typeof value;
  if (type === 'bigint') return rankOf(0);
  return ['null', 'boolean', 'number', 'string', 'list', 'object'].indexOf(type);
}
