// Columns: the builder that defines one, and the column as part of a table.

import { invalid } from '../../errors.js';
import { callback, members, nonEmptyText, oneOf } from '../../input.js';
import { KIND } from '../kind.js';
import { asc, desc, type Ordering } from '../query/ordering.js';
import { NO_SEQUENCES, refuse, unsupported } from '../unsupported.js';
import { isScalar, type DataType, type Value } from './data-type.js';
import { arrayType } from './data-types.js';
import type { TableDefinition } from './table.js';

const RESTRICT = { restrict: 'restrict', 'no action': 'restrict' };
const ACTIONS = {
  onDelete: oneOf({ ...RESTRICT, cascade: 'cascade', 'set null': 'setNull' }),
  onUpdate: oneOf({ ...RESTRICT, cascade: 'cascade' }),
};

export interface ReferenceActions {
  /** Default: `restrict`. */
  onDelete?: 'restrict' | 'no action' | 'cascade' | 'set null';
  /** Has no effect, because the store refuses to change a primary key. */
  onUpdate?: 'restrict' | 'no action' | 'cascade';
}

export interface ColumnSettings {
  name?: string;
  type: DataType;
  notNull?: boolean;
  primaryKey?: boolean;
  unique?: { name?: string };
  /** The default in the schema. With `isGenerated` it is `now` or `random`. */
  storeDefault?: Value;
  isGenerated?: boolean;
  makeDefault?: () => unknown;
  makeOnUpdate?: () => unknown;
  reference?: { target: () => Column; onDelete?: string };
}

/** Each method returns a new definition, so tables can share one. */
export class ColumnBuilder<Data = unknown, NotNull extends boolean = boolean, HasDefault extends boolean = boolean> {
  readonly [KIND] = 'column definition';
  /** Used only for type inference. */
  declare readonly _: { data: Data; notNull: NotNull; hasDefault: HasDefault };
  /** @internal */
  readonly settings: ColumnSettings;

  readonly generatedAlwaysAsIdentity = unsupported('generatedAlwaysAsIdentity', NO_SEQUENCES);
  readonly generatedByDefaultAsIdentity = unsupported('generatedByDefaultAsIdentity', NO_SEQUENCES);
  readonly generatedAlwaysAs = unsupported('generatedAlwaysAs', 'compute the value in your program');

  /** @internal */
  constructor(settings: ColumnSettings) {
    this.settings = settings;
  }

  notNull(): ColumnBuilder<Data, true, HasDefault> {
    return this.#with({ notNull: true });
  }

  primaryKey(): ColumnBuilder<Data, true, HasDefault> {
    return this.#with({ notNull: true, primaryKey: true });
  }

  /** No two rows may have the same value, except `null`. */
  unique(name?: string, options: Record<string, never> = {}): ColumnBuilder<Data, NotNull, HasDefault> {
    members(options, {});
    return this.#with({ unique: { name: name === undefined ? undefined : nonEmptyText(name, 'name') } });
  }

  /** A foreign key. `target` returns the primary key of a table. */
  references(target: () => Column, actions: ReferenceActions = {}): ColumnBuilder<Data, NotNull, HasDefault> {
    const { onDelete } = members(actions, ACTIONS);
    callback(target, 'references');
    return this.#with({ reference: { target, onDelete } });
  }

  /** The value that the store gives to rows that are inserted without one. */
  default(value: Data | null): ColumnBuilder<Data, NotNull, true> {
    const storeDefault = value === null ? undefined : rounded(this.settings.type, value, 'default');
    return this.#with({ storeDefault, isGenerated: false });
  }

  /** The store sets the time of the insertion, by its own clock. */
  defaultNow(): ColumnBuilder<Data, NotNull, true> {
    const { type } = this.settings.type.rules;
    if (type !== 'datetime' && type !== 'date') throw invalid('defaultNow', 'needs a timestamp or date column');
    return this.#with({ storeDefault: 'now', isGenerated: true });
  }

  /** The store sets a random UUID. */
  defaultRandom(): ColumnBuilder<Data, NotNull, true> {
    if (this.settings.type.rules.type !== 'uuid') throw invalid('defaultRandom', 'needs a uuid column');
    return this.#with({ storeDefault: 'random', isGenerated: true });
  }

  /** A default computed by this client. It does not apply to other clients. */
  $defaultFn(make: () => Data): ColumnBuilder<Data, NotNull, true> {
    callback(make, '$defaultFn');
    return this.#with({ makeDefault: make });
  }

  /** The same as `$defaultFn`. */
  $default(make: () => Data): ColumnBuilder<Data, NotNull, true> {
    return this.$defaultFn(make);
  }

  /** A value that this client sets in each update, and in insertions if there is no default. */
  $onUpdateFn(make: () => Data | null): ColumnBuilder<Data, NotNull, true> {
    callback(make, '$onUpdateFn');
    return this.#with({ makeOnUpdate: make });
  }

  /** The same as `$onUpdateFn`. */
  $onUpdate(make: () => Data | null): ColumnBuilder<Data, NotNull, true> {
    return this.$onUpdateFn(make);
  }

  /** Narrows the type for the compiler. It is not checked at run time. */
  $type<Narrowed extends Data>(): ColumnBuilder<Narrowed, NotNull, HasDefault> {
    return this.#with({});
  }

  /** A list of such values, without `null` among them. */
  array(): ColumnBuilder<Data[], NotNull, HasDefault> {
    const { type, storeDefault } = this.settings;
    if (!isScalar(type)) refuse('arrays of arrays or of JSON', 'use jsonb()');
    if (storeDefault !== undefined) throw invalid('array', 'must come before the default');
    return this.#with({ type: arrayType(type) });
  }

  #with<D, N extends boolean, H extends boolean>(changes: Partial<ColumnSettings>): ColumnBuilder<D, N, H> {
    return new ColumnBuilder({ ...this.settings, ...changes });
  }
}

export class Column<Data = unknown, NotNull extends boolean = boolean, TableName extends string = string> {
  readonly [KIND] = 'column';
  /** Used only for type inference. */
  declare readonly _: { data: Data; notNull: NotNull; table: TableName };
  /** The name of its field in the store. */
  readonly name: string;
  /** @internal */
  readonly property: string;
  /** @internal The column's name in errors and its identifier within a query, such as `users.createdAt`. */
  readonly label: string;
  /** @internal */
  readonly table: TableDefinition;
  /** @internal */
  readonly type: DataType;
  /** @internal */
  readonly settings: ColumnSettings;

  /** @internal */
  constructor(table: TableDefinition, property: string, settings: ColumnSettings) {
    this.name = settings.name ?? property;
    this.property = property;
    this.label = `${table.name}.${property}`;
    this.table = table;
    this.type = settings.type;
    this.settings = settings;
  }

  get notNull(): boolean {
    return this.settings.notNull ?? this.table.primaryKey.includes(this);
  }

  /** @internal Whether its value is the id of the document. */
  get isId(): boolean {
    const [first, second] = this.table.primaryKey;
    return first === this && !second && ['string', 'uuid', 'integer'].includes(this.type.rules.type ?? '');
  }

  asc(): Ordering<TableName> {
    return asc<TableName>(this);
  }

  desc(): Ordering<TableName> {
    return desc<TableName>(this);
  }

  /** @internal Its value in a new row with these values; `undefined` if only the store knows it. */
  insertedValue(values: ReadonlyMap<Column, Value | null>): Value | null | undefined {
    if (values.has(this)) return values.get(this);
    return this.settings.isGenerated ? undefined : (this.settings.storeDefault ?? null);
  }

  /** @internal Checks and converts a value that is written. */
  toStored(value: unknown): Value | null {
    if (value !== null) return rounded(this.type, value, this.label);
    if (this.notNull) throw invalid(this.label, 'must not be null');
    return null;
  }
}

function rounded(type: DataType, given: unknown, argument: string): Value {
  const value = type.encode(given, argument);
  return type.round?.(value) ?? value;
}
