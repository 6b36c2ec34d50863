// Filters, sort orders and projections as users type them. Namespace values use the same filter syntax as documents, so
// that the page has only one syntax.

import type { MessageInitShape } from '@bufbuild/protobuf';

import { FilterOperator, type FilterSchema } from '../../generated/meshstore/v1/storage_pb';
import { members, typeOf, unquote } from './json';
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
  /** The text to insert before and after the caret for the operator's value. */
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

const NOT: Operator = { name: '$not', meaning: 'the opposite of', around: OBJECT };

export const VALUE_DIALECT: Dialect = {
  onFields: [
    { name: '$eq', meaning: 'equal to' },
    { name: '$ne', meaning: 'not equal to' },
    { name: '$gt', meaning: 'greater than' },
    { name: '$gte', meaning: 'at least' },
    { name: '$lt', meaning: 'less than' },
    { name: '$lte', meaning: 'at most' },
    { name: '$in', meaning: 'one of', around: LIST },
    { name: '$nin', meaning: 'none of', around: LIST },
    { name: '$startsWith', meaning: 'begins with', around: TEXT },
    { name: '$endsWith', meaning: 'ends with', around: TEXT },
    { name: '$contains', meaning: 'has this text or element' },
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
  combining: [
    { name: '$or', meaning: 'any of these filters', around: FILTERS },
    { name: '$and', meaning: 'all of these filters', around: FILTERS },
    { name: '$nor', meaning: 'none of these filters', around: FILTERS },
    NOT,
  ],
};

export const DOCUMENT_DIALECT: Dialect = {
  ...VALUE_DIALECT,
  combining: [
    ...VALUE_DIALECT.combining,
    { name: '$text', meaning: 'search the text index', around: ['{"$search": "', '"}'] },
  ],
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

/** Converts a filter that the user typed to a filter of the Storage service. Throws `InvalidArgument`. */
export async function valueFilter(text: string): Promise<Filter | undefined> {
  if (!text) return undefined;
  const matches = { operator: FilterOperator.MATCHES, valueJson: await toJson('filter', text) };
  return { filter: { case: 'field', value: matches } };
}
