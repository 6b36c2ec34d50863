// Translates predicates into the store's filters. Unlike in SQL, a negated filter matches null, so each negation
// excludes null explicitly.

import { toDate } from '../../dates.js';
import { is } from '../kind.js';
import { belongsTo } from '../query/expression.js';
import { conjunctsOf, expressionsOf, type Predicate, type Test } from '../query/predicate.js';
import type { Column } from '../schema/column.js';
import { isScalar, toExtendedJson } from '../schema/data-type.js';
import type { TableDefinition } from '../schema/table.js';
import { chunks, MAX_ITEMS } from './chunks.js';
import { relates } from './evaluate.js';

export type Filter = Record<string, unknown>;

/** A predicate split into a filter for the store and a residual for the client. Both must hold. */
export interface Pushdown {
  filter: Filter;
  /** The predicates that the store cannot evaluate on this table's collection. */
  residual: Predicate[];
}

export function pushDown(predicate: Predicate, table: TableDefinition): Pushdown {
  const filters: Filter[] = [];
  const residual: Predicate[] = [];
  for (const part of conjunctsOf(predicate)) {
    const isOwn = expressionsOf(part).every((expression) => belongsTo(expression, table));
    const filter = isOwn && (idFilter(part) ?? contentFilter(part));
    if (filter) filters.push(filter, ...impliedFilters(part));
    else residual.push(part);
  }
  return { filter: matchAll(filters), residual };
}

export function matchAll(given: readonly Filter[]): Filter {
  const filters = given.filter((filter) => Object.keys(filter).length > 0);
  return filters.length > 1 ? { $and: filters } : (filters[0] ?? {});
}

/** Translates a predicate into a filter on document fields; `undefined` if no filter can express it. */
export function contentFilter(predicate: Predicate): Filter | undefined {
  if ('parts' in predicate) {
    const parts = predicate.parts.map(contentFilter);
    if (!parts.every((part) => part !== undefined)) return undefined;
    return predicate.test === 'and' ? matchAll(parts) : matchAny(parts);
  }
  const { subject } = predicate;
  if (predicate.test === 'columns' || !is(subject, 'column')) return undefined;
  if (predicate.test === 'unknown') return matchAny([]);
  const { name, type } = subject;
  if (predicate.test === 'range') {
    const { operator, bound } = predicate;
    if (!type.hasOwnOrder) return { [name]: { [operator]: toExtendedJson(type, bound) } };
    return isAmong(
      name,
      (type.rules['enum'] as string[]).filter((value) => relates(type, value, operator, bound)),
    );
  }
  const filter = testFilter(predicate, subject);
  if (!predicate.isNegated) return filter;
  if (predicate.test !== 'null') return { $nor: [filter, { [name]: null }] };
  return isScalar(type) ? { [name]: { $ne: null } } : { $nor: [filter] };
}

/** A search by `_id` needs no index. */
function idFilter(predicate: Predicate): Filter | undefined {
  if (predicate.test !== 'in' || predicate.isNegated) return undefined;
  const { subject, values } = predicate;
  return is(subject, 'column') && subject.isId ? isAmong('_id', values.map(String)) : undefined;
}

/**
 * Filters implied by an equality. A query must state them to use a partial index, such as a unique index on several nullable
 * columns.
 */
function impliedFilters(predicate: Predicate): Filter[] {
  if (predicate.test !== 'in' || !is(predicate.subject, 'column') || predicate.subject.notNull) return [];
  return [{ [predicate.subject.name]: { $ne: null } }];
}

function testFilter(test: Test, { name, type }: Column): Filter {
  // `null` alone would also match an array that contains it.
  if (test.test === 'null') return { [name]: isScalar(type) ? null : { $eq: null, $not: { $type: 'array' } } };
  if (test.test === 'like') {
    const pattern = { $regex: `\\A${test.segments.join('.*')}\\z`, $options: test.ignoresCase ? 'is' : 's' };
    // An index can serve the prefix.
    return { [name]: test.prefix ? { $startsWith: test.prefix, ...pattern } : pattern };
  }
  // A schema cannot declare the elements of an array as times, so the filter says that they are.
  const holdsTimes = type.element?.rules.type === 'datetime';
  const values = test.values.map((value) => (holdsTimes ? toDate(String(value)) : toExtendedJson(type, value)));
  if (test.test === 'arrayContains') return { [name]: values.length > 0 ? { $all: values } : { $ne: null } };
  if (test.test === 'arrayContained') return { [name]: { $ne: null, $not: { $elemMatch: { $nin: values } } } };
  return isAmong(name, values);
}

function isAmong(field: string, values: readonly unknown[]): Filter {
  if (values.length === 1) return { [field]: { $eq: values[0] } };
  return matchAny(chunks(values, MAX_ITEMS).map((some) => ({ [field]: { $in: some } })));
}

function matchAny(filters: readonly Filter[]): Filter {
  return filters.length > 1 ? { $or: filters } : (filters[0] ?? { _id: { $in: [] } });
}
