// Filters, sort orders and projections as people type them. Values in namespaces are filtered in the notation of documents, so that the
// page has only one.

import type { MessageInitShape } from '@bufbuild/protobuf';

import { FilterOperator, type FilterSchema } from '../../generated/meshstore/v1/storage_pb';
import { members, objectOf, typeOf, unquote } from './json';
import { toJson } from './notation';
import { refuse } from './refuse';

type Filter = MessageInitShape<typeof FilterSchema>;

export interface Order {
  field: string;
  descending: boolean;
}

export interface Operator {
  name: string;
  meaning: string;
  /** What is typed before and behind the caret for its value. */
  around?: [string, string];
}

/** The operators that a filter may have. */
export interface Dialect {
  onFields: Operator[];
  combining: Operator[];
}

const LIST: [string, string] = ['[', ']'];
const TEXT: [string, string] = ['"', '"'];
const OBJECT: [string, string] = ['{', '}'];
const FILTERS: [string, string] = ['[{', '}]'];

const COMMON: (Operator & { code: FilterOperator })[] = [
  { name: '$eq', meaning: 'equal to', code: FilterOperator.EQ },
  { name: '$ne', meaning: 'not equal to', code: FilterOperator.NE },
  { name: '$gt', meaning: 'greater than', code: FilterOperator.GT },
  { name: '$gte', meaning: 'at least', code: FilterOperator.GTE },
  { name: '$lt', meaning: 'less than', code: FilterOperator.LT },
  { name: '$lte', meaning: 'at most', code: FilterOperator.LTE },
  { name: '$in', meaning: 'one of', around: LIST, code: FilterOperator.IN },
  { name: '$nin', meaning: 'none of', around: LIST, code: FilterOperator.NIN },
  { name: '$startsWith', meaning: 'begins with', around: TEXT, code: FilterOperator.STARTS_WITH },
  { name: '$contains', meaning: 'has this text or element', code: FilterOperator.CONTAINS },
];
const ON_VALUES = [
  ...COMMON,
  { name: '$endsWith', meaning: 'ends with', around: TEXT, code: FilterOperator.ENDS_WITH },
];
const NOT: Operator = { name: '$not', meaning: 'the opposite of', around: OBJECT };
const COMBINING: Operator[] = [
  { name: '$or', meaning: 'any of these filters', around: FILTERS },
  { name: '$and', meaning: 'all of these filters', around: FILTERS },
  { name: '$nor', meaning: 'none of these filters', around: FILTERS },
  NOT,
];

export const VALUE_DIALECT: Dialect = { onFields: ON_VALUES, combining: COMBINING };

export const DOCUMENT_DIALECT: Dialect = {
  onFields: [
    ...COMMON,
    { name: '$regex', meaning: 'matches a regular expression', around: TEXT },
    { name: '$options', meaning: 'for $regex: i, m, s, x', around: TEXT },
    { name: '$exists', meaning: 'the field is there: true or false' },
    { name: '$type', meaning: 'is of this type', around: TEXT },
    { name: '$all', meaning: 'a list with all of', around: LIST },
    { name: '$size', meaning: 'a list of this length' },
    { name: '$elemMatch', meaning: 'a list with an element that matches', around: OBJECT },
    { name: '$mod', meaning: 'divisor and remainder', around: LIST },
    NOT,
  ],
  combining: [...COMBINING, { name: '$text', meaning: 'search the text index', around: ['{"$search": "', '"}'] }],
};

/** Parses a sort order such as `item, -at` or `{item: 1, at: -1}`. */
export async function parseOrder(text: string): Promise<Order[]> {
  if (!/^\s*[[{]/.test(text)) return parseFieldList(text);
  return [...members(await toJson('sort order', text))].map(([field, json]) => {
    const isValid = typeOf(text) === 'object' && /^(-?1|(a|de)sc(ending)?)$/.test(unquote(json));
    if (!isValid) refuse('a sort order gives each field 1 or -1, like {item: 1, at: -1}');
    return { field, descending: /^[-d]/.test(unquote(json)) };
  });
}

/** Parses a sort order such as `item, -at`. */
export function parseFieldList(text: string): Order[] {
  const fields = text.split(',').map((field) => field.trim());
  return fields
    .filter(Boolean)
    .map((field) => ({ field: field.replace(/^[-+]/, ''), descending: field.startsWith('-') }));
}

/** Parses a projection such as `item, at`, `-notes` or `{item: 1, _id: 0}`. */
export async function parseProjection(text: string): Promise<{ include: string[]; exclude: string[] }> {
  const include: string[] = [];
  const exclude: string[] = [];
  if (typeOf(text) !== 'object') {
    for (const { field, descending: hasMinus } of await parseOrder(text)) (hasMinus ? exclude : include).push(field);
    return { include, exclude };
  }
  for (const [field, json] of members(await toJson('projection', text))) {
    if (['1', 'true'].includes(json)) include.push(field);
    else if (['0', 'false'].includes(json)) exclude.push(field);
    else refuse('a projection gives each field 1 or 0, like {item: 1, _id: 0}');
  }
  return { include, exclude };
}

export function formatOrder(order: Order[]): string {
  return order.map(({ field, descending }) => (descending ? `-${field}` : field)).join(',');
}

function refuseFilter(why: string): never {
  return refuse(`invalid filter: ${why}`);
}

/** Replaces each date by a string in UTC, in which `suffix` follows the milliseconds. */
function timesAsText(json: string, suffix: string): string {
  const parts = members(json);
  const date = parts.get('$date');
  if (date) {
    const text: string | null = new Date(JSON.parse(date) as string | number).toJSON();
    return JSON.stringify(text?.replace('Z', suffix) ?? refuseFilter(`${date} is not a date`));
  }
  if (parts.has('$regularExpression')) {
    refuseFilter('values have no regular expressions; use $contains, $startsWith or $endsWith');
  }
  if (typeOf(json) === 'list') return `[${[...parts.values()].map((value) => timesAsText(value, suffix)).join(',')}]`;
  return parts.size > 0 ? objectOf(Array.from(parts, ([name, value]) => [name, timesAsText(value, suffix)])) : json;
}

/**
 * Values have no types, so a time is compared as text. The clients write it with microseconds, and most other programs with
 * milliseconds. For the same instant, the text with microseconds sorts first.
 */
function comparison(field: string, name: string, operand: string): Filter {
  const inMicroseconds = timesAsText(operand, '000Z');
  const inMilliseconds = timesAsText(operand, 'Z');
  const operator = ON_VALUES.find((known) => known.name === name)?.code;
  if (!operator) refuseFilter(`${name} is not an operator; values have ${ON_VALUES.map((one) => one.name).join(', ')}`);
  const compare = (valueJson: string): Filter => ({
    filter: { case: 'field', value: { field, operator, valueJson, likeMongodb: true } },
  });
  if (inMicroseconds === inMilliseconds || ['$gte', '$lt'].includes(name)) return compare(inMicroseconds);
  if (['$gt', '$lte'].includes(name)) return compare(inMilliseconds);
  const filters = [inMicroseconds, inMilliseconds].map(compare);
  return { filter: { case: ['$ne', '$nin'].includes(name) ? 'all' : 'any', value: { filters } } };
}

function onField(field: string, json: string): Filter[] {
  const conditions = [...members(json)];
  const hasOperators = conditions.some(
    ([name]) => name.startsWith('$') && !['$date', '$regularExpression'].includes(name),
  );
  if (!hasOperators) return [comparison(field, '$eq', json)];
  return conditions.map(([name, operand]) => comparison(field, name, operand));
}

function translateFilter(json: string): Filter {
  if (typeOf(json) !== 'object') refuseFilter('it must be an object, such as {"age": {"$gte": 18}}');
  const filters = [...members(json)].flatMap(([name, value]): Filter[] => {
    if (name === '$not') return [{ filter: { case: 'not', value: translateFilter(value) } }];
    if (!['$and', '$or', '$nor'].includes(name)) return onField(name, value);
    if (typeOf(value) !== 'list') refuseFilter(`${name} takes a list of filters`);
    const list = { filters: [...members(value).values()].map(translateFilter) };
    const joined: Filter = { filter: { case: name === '$and' ? 'all' : 'any', value: list } };
    return [name === '$nor' ? { filter: { case: 'not', value: joined } } : joined];
  });
  return filters.length === 1 && filters[0] ? filters[0] : { filter: { case: 'all', value: { filters } } };
}

/** The filter of the service Storage for a typed one. Throws `InvalidArgument`. */
export async function valueFilter(text: string): Promise<Filter | undefined> {
  return text ? translateFilter(await toJson('filter', text)) : undefined;
}
