// Filters and sort orders as people type them. Values in namespaces are filtered in the notation of documents, so that the
// page has only one.

import type { MessageInitShape } from '@bufbuild/protobuf';
import { Code, ConnectError } from '@connectrpc/connect';

import { FilterOperator, type FilterSchema } from '../../generated/meshstore/v1/storage_pb';
import { jsonError, members, typeOf } from './json';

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

/** Parses a sort order such as `item, -at`. */
export function parseOrder(text: string): Order[] {
  const fields = text.split(',').map((field) => field.trim());
  return fields
    .filter(Boolean)
    .map((field) => ({ field: field.replace(/^[-+]/, ''), descending: field.startsWith('-') }));
}

export function formatOrder(order: Order[]): string {
  return order.map(({ field, descending }) => (descending ? `-${field}` : field)).join(',');
}

function refuse(why: string): never {
  throw new ConnectError(`invalid filter: ${why}`, Code.InvalidArgument);
}

function onField(field: string, json: string): Filter[] {
  const parts = [...members(json)];
  const conditions = parts[0]?.[0].startsWith('$') ? parts : [['$eq', json] as const];
  return conditions.map(([name, valueJson]) => {
    const operator = ON_VALUES.find((known) => known.name === name)?.code;
    if (!operator) refuse(`${name} is not an operator; values have ${ON_VALUES.map((one) => one.name).join(', ')}`);
    return { filter: { case: 'field', value: { field, operator, valueJson } } };
  });
}

function translateFilter(json: string): Filter {
  if (typeOf(json) !== 'object') refuse('it must be an object, such as {"age": {"$gte": 18}}');
  const filters = [...members(json)].flatMap(([name, value]): Filter[] => {
    if (name === '$not') return [{ filter: { case: 'not', value: translateFilter(value) } }];
    if (!['$and', '$or', '$nor'].includes(name)) return onField(name, value);
    if (typeOf(value) !== 'list') refuse(`${name} takes a list of filters`);
    const list = { filters: [...members(value).values()].map(translateFilter) };
    const joined: Filter = { filter: { case: name === '$and' ? 'all' : 'any', value: list } };
    return [name === '$nor' ? { filter: { case: 'not', value: joined } } : joined];
  });
  return filters.length === 1 && filters[0] ? filters[0] : { filter: { case: 'all', value: { filters } } };
}

/** The filter of the service Storage for a typed one. Throws `InvalidArgument`. */
export function valueFilter(text: string): Filter | undefined {
  if (!text) return undefined;
  const syntaxError = jsonError(text);
  return syntaxError ? refuse(syntaxError) : translateFilter(text);
}
