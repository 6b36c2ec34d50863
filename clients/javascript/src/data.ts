// `meshstore/data`: tables that are declared in TypeScript, and typed statements on them, with SQL semantics.
//
// `data/schema` defines tables and translates them to schemas, `data/query` has the statement builders, and `data/run`
// executes statements as collection calls.

export { database, TransactionRollbackError } from './data/database.js';
export { avg, count, countDistinct, max, min, sum } from './data/query/aggregates.js';
export { excluded, increment } from './data/query/assignments.js';
export {
  and,
  arrayContained,
  arrayContains,
  arrayOverlaps,
  between,
  eq,
  gt,
  gte,
  ilike,
  inArray,
  isNotNull,
  isNull,
  like,
  lt,
  lte,
  ne,
  not,
  notBetween,
  notIlike,
  notInArray,
  notLike,
  or,
} from './data/query/conditions.js';
export { asc, desc } from './data/query/ordering.js';
export * from './data/schema/columns.js';
export { check, index, primaryKey, uniqueIndex, uniqueIndex as unique } from './data/schema/constraints.js';
export { alias, getTableColumns, getTableName, pgTable } from './data/schema/table.js';
export {
  bigserial,
  char,
  exists,
  foreignKey,
  interval,
  notExists,
  pgSchema,
  pgView,
  relations,
  serial,
  smallserial,
  sql,
  time,
} from './data/unsupported.js';

export type { Database, Transaction, TransactionConfig } from './data/database.js';
export type { Aggregate } from './data/query/aggregates.js';
export type { Assignments, Excluded, Increment } from './data/query/assignments.js';
export type { Change } from './data/query/change.js';
export type { Condition } from './data/query/conditions.js';
export type { Insert } from './data/query/insert.js';
export type { Ordering } from './data/query/ordering.js';
export type { Select } from './data/query/select.js';
export type { Selected, Selection } from './data/query/selection.js';
export type { WriteResult } from './data/query/write.js';
export type { Column, Column as AnyPgColumn, ColumnBuilder } from './data/schema/column.js';
export type { Alias, InferInsertModel, InferSelectModel, Table, TableWithColumns } from './data/schema/table.js';
