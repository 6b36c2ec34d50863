// Translates tables into the schemas and indexes of their collections.

import Big from 'big.js';

import { invalid } from '../../errors.js';
import { is, ofKind } from '../kind.js';
import { allOf, isNotNull, not, type Condition } from '../query/conditions.js';
import { checkColumns } from '../query/expression.js';
import { expressionsOf } from '../query/predicate.js';
import { contentFilter } from '../run/filter.js';
import { refuse } from '../unsupported.js';
import type { Column } from './column.js';
import type { CheckConstraint, Index } from './constraints.js';
import { toExtendedJson } from './data-type.js';
import { definitionOf, type TableDefinition } from './table.js';

const SIGNS = { $eq: '=', $ne: '!=', $gt: '>', $gte: '>=', $lt: '<', $lte: '<=' };

/** The CLI reads this, too. Schemas and filters are JSON texts, so that their numbers keep all digits. */
export interface TableDeclaration {
  name: string;
  schema: string;
  indexes: IndexDeclaration[];
}

interface IndexDeclaration {
  name: string;
  fields: { field: string; order: 'asc' | 'desc' }[];
  unique: boolean;
  filter?: string;
}

/** The declarations of the tables among the exports of modules. */
export function declarationsOf(exported: readonly unknown[]): TableDeclaration[] {
  const declarations = new Map<string, TableDeclaration>();
  for (const table of exported.filter((value) => is(value, 'table'))) {
    const declaration = declarationOf(definitionOf(table));
    const { name } = declaration;
    if (JSON.stringify(declarations.get(name) ?? declaration) !== JSON.stringify(declaration)) {
      throw invalid('tables', `two different tables are called ${name}`);
    }
    declarations.set(name, declaration);
  }
  if (declarations.size === 0) throw invalid('tables', 'there are none; export what pgTable of meshstore/data returns');
  return [...declarations.values()];
}

function declarationOf(table: TableDefinition): TableDeclaration {
  for (const constraint of table.constraints) {
    const keys = constraint.role === 'check' ? [] : constraint.keys.map(({ column }) => column);
    checkColumns([...keys, ...expressionsOf(allOf(constraint.condition).predicate)], [table]);
  }
  const schema = {
    closed: true,
    primaryKey: table.primaryKey.find(({ isId }) => isId)?.name,
    fields: Object.fromEntries(table.columns.map((column) => [column.name, rulesOf(column)])),
    checks: table.constraints.filter((constraint) => constraint.role === 'check').map(checkOf),
  };
  // The primary key gets an index too, since document ids sort only as strings, and only ascending.
  const indexes = table.indexes.map((index) => indexOf(index, table));
  return { name: table.source.collection, schema: plainJson(schema), indexes };
}

function rulesOf(column: Column): object {
  const { type, storeDefault, reference } = column.settings;
  return {
    ...type.rules,
    ...(column.notNull && { required: true }),
    ...(storeDefault !== undefined && { default: toExtendedJson(type, storeDefault) }),
    ...(reference && { references: referencedCollection(column, reference.target()), onDelete: reference.onDelete }),
  };
}

function referencedCollection(column: Column, given: unknown): string {
  const target = ofKind(given, 'column', `reference of ${column.label}`);
  if (!target.isId) {
    refuse(
      `the reference from ${column.label} to ${target.label}`,
      'refer to a primary key of one uuid, text or integer',
    );
  }
  if (target.type.rules.type !== column.type.rules.type) {
    throw invalid(column.label, `must have the type of ${target.label}, to which it refers`);
  }
  return target.table.source.collection;
}

function indexOf({ role, name, keys, condition }: Index, table: TableDefinition): IndexDeclaration {
  const unique = role !== 'index';
  const columns = keys.map(({ column }) => column);
  // The store exempts a document from uniqueness only if all indexed fields are null; SQL does if any is.
  const nullable = unique && columns.length > 1 ? columns.filter(({ notNull }) => !notNull) : [];
  const isPartial = condition !== undefined || nullable.length > 0;
  const suffix = role === 'primaryKey' ? 'pk' : role;
  return {
    name: name ?? [table.source.collection, ...columns.map((column) => column.name), suffix].join('_'),
    fields: keys.map(({ column, isDescending }) => ({ field: column.name, order: isDescending ? 'desc' : 'asc' })),
    unique,
    ...(isPartial && { filter: plainJson(filterOf(allOf(condition, ...nullable.map(isNotNull)), table.name)) }),
  };
}

function checkOf({ name, condition }: CheckConstraint): object {
  const { predicate } = condition;
  if (predicate.test === 'columns' && !predicate.subject.type.hasOwnOrder) {
    const [left, right] = expressionsOf(predicate).map((side) => ofKind(side, 'column', name).name);
    return { name, that: `${left} ${SIGNS[predicate.operator]} ${right}` };
  }
  return { name, filter: { $nor: [filterOf(not(condition), name)] } };
}

function filterOf({ predicate }: Condition, owner: string): object {
  const advice = 'the store compares two columns only in a check of their own, and no enums';
  return contentFilter(predicate) ?? refuse(`a condition of ${owner}`, advice);
}

/** Serialises to JSON with exact numbers as plain numbers, since a schema does not accept Extended JSON. */
function plainJson(value: object): string {
  // Avoid exponents: a migration file formats them differently, which would look like a schema change every time.
  const writtenOut = (_: string, member: unknown): unknown =>
    typeof member === 'number' ? { $numberDecimal: new Big(member).toFixed() } : member;
  return JSON.stringify(value, writtenOut).replaceAll(/\{"\$numberDecimal":"([^"]+)"\}/g, '$1');
}
