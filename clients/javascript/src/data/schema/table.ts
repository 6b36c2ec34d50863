// A table: an object with a property for each column. Everything else is stored under symbols, so that columns can have
// any name.

import { invalid } from '../../errors.js';
import { nonEmptyText, object } from '../../input.js';
import { is, KIND, ofKind } from '../kind.js';
import { Column, type ColumnBuilder } from './column.js';
import { Index, type Constraint } from './constraints.js';

export const DEFINITION: unique symbol = Symbol.for('meshstore.data.definition');

/** Names that the store would read as a path, an operator, a direction or one of its own fields. */
const RESERVED_NAME = /[.\\]|^[$-]|^(_id|_created_at|_updated_at|_revision|_owner|_related|__proto__)$/;

type Builders = Record<string, ColumnBuilder>;
type Constraints = readonly (Constraint | Record<string, Constraint>)[] | Record<string, Constraint>;

export type Simplify<T> = { [K in keyof T]: T[K] } & {};

/** The type of the values of a column or an aggregate. */
export type DataOf<C extends { _: { data: unknown; notNull: boolean } }> =
  C['_']['data'] | (C['_']['notNull'] extends true ? never : null);

type Mandatory = { _: { notNull: true; hasDefault: false } };

type NewRow<B extends Builders> = { [K in keyof B as B[K] extends Mandatory ? K : never]: DataOf<B[K]> } & {
  [K in keyof B as B[K] extends Mandatory ? never : K]?: DataOf<B[K]> | undefined;
};

export type Columns<Name extends string, B extends Builders> = {
  readonly [K in keyof B]: Column<B[K]['_']['data'], B[K]['_']['notNull'], Name>;
};

export interface Table<Name extends string = string, Row = object, New = object> {
  readonly [KIND]: 'table';
  readonly [DEFINITION]: { readonly name: Name };
  /** For `typeof`: a row as it is read. */
  readonly $inferSelect: Row;
  /** For `typeof`: a row as it is inserted. */
  readonly $inferInsert: New;
}

export type TableWithColumns<Name extends string, B extends Builders> = Columns<Name, B> &
  Table<Name, { -readonly [K in keyof B]: DataOf<B[K]> }, Simplify<NewRow<B>>>;

export type Alias<T extends Table, Name extends string> = Table<Name, T['$inferSelect'], T['$inferInsert']> & {
  readonly [K in Exclude<keyof T, keyof Table>]: T[K] extends Column<infer Data, infer NotNull>
    ? Column<Data, NotNull, Name>
    : never;
};

export type NameOf<T extends Table> = T[typeof DEFINITION]['name'];
export type InferSelectModel<T extends Table> = T['$inferSelect'];
export type InferInsertModel<T extends Table> = T['$inferInsert'];

/** The arguments of `pgTable`. */
interface Source {
  collection: string;
  builders: Record<string, unknown>;
  constraints?: (columns: never) => Constraints;
}

export class TableDefinition {
  /** The table's name in queries: the collection name, or an alias. */
  readonly name: string;
  readonly source: Source;
  readonly columns: readonly Column[];
  readonly byProperty: Readonly<Record<string, Column>>;
  /** All constraints, including those declared on a column. */
  readonly constraints: readonly Constraint[];
  readonly primaryKey: readonly Column[] = [];

  constructor(name: string, source: Source) {
    this.name = nonEmptyText(name, 'name');
    this.source = source;
    this.columns = Object.entries(source.builders).map(([property, builder]) => {
      return new Column(this, property, ofKind(builder, 'column definition', `${name}.${property}`).settings);
    });
    checkNames(this.columns);
    this.byProperty = Object.fromEntries(this.columns.map((column) => [column.property, column]));
    const listed = flatten(source.constraints?.(this.byProperty as never) ?? [], `constraints of ${name}`);
    this.constraints = [...this.columns.flatMap(constraintsOf), ...listed];

    const [key, secondKey] = this.indexes.filter(({ role }) => role === 'primaryKey');
    if (secondKey) throw invalid(name, 'has two primary keys; for one of several columns use primaryKey({ columns })');
    this.primaryKey = key?.keys.map(({ column }) => column) ?? [];
  }

  get indexes(): Index[] {
    return this.constraints.filter((constraint) => constraint.role !== 'check');
  }

  /** The sets of columns whose values identify a row. */
  get uniqueKeys(): Column[][] {
    const unique = this.indexes.filter(({ role, condition }) => role !== 'index' && !condition);
    return unique.map(({ keys }) => keys.map(({ column }) => column));
  }

  /** Maps each column to its value in `row`, skipping `undefined` values. Rejects unknown properties. */
  membersOf(row: unknown, argument: string): Map<Column, unknown> {
    // Accept class instances too, since frameworks pass them as rows.
    const isInstance = Object.prototype.toString.call(row) === '[object Object]';
    const found = new Map<Column, unknown>();
    for (const [property, value] of Object.entries(isInstance ? (row as object) : object(row, argument))) {
      const column = Object.hasOwn(this.byProperty, property) && this.byProperty[property];
      if (!column) {
        throw invalid(
          `${this.name}.${property}`,
          `is no column; there are: ${Object.keys(this.byProperty).join(', ')}`,
        );
      }
      if (value !== undefined) found.set(column, value);
    }
    return found;
  }
}

/** Declares a table, stored in the collection of that name. `SERVICE.TABLE` names another service's table. */
export function pgTable<Name extends string, B extends Builders>(
  name: Name,
  columns: B,
  constraints?: (table: Columns<Name, B>) => Constraints,
): TableWithColumns<Name, B> {
  const source = { collection: name, builders: object(columns, 'columns'), constraints };
  return tableOf(new TableDefinition(name, source)) as TableWithColumns<Name, B>;
}

/** The same table under another name, for a query that uses it twice. */
export function alias<T extends Table, Name extends string>(table: T, name: Name): Alias<T, Name> {
  return tableOf(new TableDefinition(name, definitionOf(table).source)) as Alias<T, Name>;
}

export function getTableColumns<T extends Table>(table: T): Simplify<Omit<T, keyof Table>> {
  return { ...definitionOf(table).byProperty } as Simplify<Omit<T, keyof Table>>;
}

export function getTableName<T extends Table>(table: T): NameOf<T> {
  return definitionOf(table).name;
}

export function definitionOf(table: unknown): TableDefinition {
  return ofKind(table, 'table', 'table')[DEFINITION] as TableDefinition;
}

function tableOf(definition: TableDefinition): object {
  // Not enumerable, so that `{ ...users }` is a selection of its columns.
  const hidden = { [KIND]: { value: 'table' }, [DEFINITION]: { value: definition } };
  return Object.defineProperties({ ...definition.byProperty }, hidden);
}

function checkNames(columns: readonly Column[]): void {
  const names = new Set<string>();
  for (const { name, label } of columns) {
    if (RESERVED_NAME.test(name)) throw invalid(label, `cannot be called ${name}, which has a meaning to the store`);
    if (names.has(name)) throw invalid(label, `cannot be called ${name}, as another column is`);
    names.add(name);
  }
}

function constraintsOf(column: Column): Index[] {
  const { primaryKey, unique } = column.settings;
  if (primaryKey) return [new Index('primaryKey', undefined).on(column)];
  return unique ? [new Index('unique', unique.name).on(column)] : [];
}

function flatten(given: unknown, argument: string): Constraint[] {
  if (is(given, 'constraint')) return [given];
  if (Array.isArray(given)) return given.flatMap((item) => flatten(item, argument));
  return Object.values(object(given, argument)).map((item) => ofKind(item, 'constraint', argument));
}
