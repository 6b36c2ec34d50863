// The entry point for statements: `db`, or a transaction's `tx`.

import { expected, invalid, MeshstoreError } from '../errors.js';
import { flag, kindOf, members, object, oneOf, signal } from '../input.js';
import { JsonText } from '../json.js';
import type { Storage } from '../storage.js';
import type { RunOptions } from '../types.js';
import { count } from './query/aggregates.js';
import { Change, type UpdateSet } from './query/change.js';
import type { Condition } from './query/conditions.js';
import { Insert, type InsertValues } from './query/insert.js';
import { Select, type SelectFrom } from './query/select.js';
import type { Selection } from './query/selection.js';
import { Session } from './run/session.js';
import { declarationsOf } from './schema/declaration.js';
import type { NameOf, Table } from './schema/table.js';
import { NO_SQL, refuse, unsupported, USE_JOINS, USE_TWO_QUERIES } from './unsupported.js';

const ISOLATION_LEVELS = {
  'read uncommitted': 'serializable',
  'read committed': 'serializable',
  'repeatable read': 'serializable',
  serializable: 'serializable',
} as const;

export interface TransactionConfig extends Omit<RunOptions, 'isolation'> {
  /** The minimum isolation level required. All transactions are serializable, which satisfies every level. */
  isolationLevel?: keyof typeof ISOLATION_LEVELS;
}

/** Thrown by `db.transaction` after `tx.rollback()`. */
export class TransactionRollbackError extends MeshstoreError {
  override readonly name = 'TransactionRollbackError';
}

/** The tables of an open store. Close the store when you are done. */
export function database(storage: Storage, options: Record<string, never> = {}): Database {
  if (typeof storage?.collection !== 'function') {
    throw invalid('storage', `must be the result of await open(), not ${kindOf(storage)}`);
  }
  members(options, {});
  return new Database(new Session(storage));
}

export class Database {
  /** @internal */
  protected readonly session: Session;

  readonly execute = unsupported('execute', NO_SQL);
  readonly with = unsupported('with', USE_TWO_QUERIES);
  readonly $with = unsupported('$with', USE_TWO_QUERIES);
  readonly selectDistinctOn = unsupported('selectDistinctOn', 'use selectDistinct() or groupBy()');

  /** @internal */
  constructor(session: Session) {
    this.session = session;
  }

  get query(): `not supported: ${typeof USE_JOINS}` {
    return refuse('db.query', USE_JOINS);
  }

  select<S extends Selection | undefined = undefined>(selection?: S): SelectFrom<S> {
    return { from: (table) => new Select(this.session, table, { selection, isDistinct: false }) };
  }

  selectDistinct<S extends Selection | undefined = undefined>(selection?: S): SelectFrom<S> {
    return { from: (table) => new Select(this.session, table, { selection, isDistinct: true }) };
  }

  /** The number of rows that meet the condition. */
  async $count<T extends Table>(
    table: T,
    where?: Condition<NameOf<NoInfer<T>>>,
    options?: { signal?: AbortSignal },
  ): Promise<number> {
    const [result] = await this.select({ rows: count() }).from<Table>(table).where(where).execute(options);
    return expected(result).rows;
  }

  insert<T extends Table>(table: T): InsertValues<T> {
    return {
      values: (rows) => new Insert(this.session, table, rows),
      select: unsupported('insert from a select', USE_TWO_QUERIES),
    };
  }

  update<T extends Table>(table: T): UpdateSet<T> {
    return { set: (assignments) => new Change(this.session, table, { assignments }) };
  }

  delete<T extends Table>(table: T, ...more: never[]): Change<T> {
    if (more.length > 0) throw invalid('delete', 'takes only the table; give the condition to where()');
    return new Change(this.session, table);
  }

  /**
   * Commits if `body` returns, and rolls back if it throws or one of its statements has failed. `body` is retried if data that it
   * read was modified concurrently, so it must have no other side effects.
   */
  async transaction<R>(body: (tx: Transaction) => PromiseLike<R>, config: TransactionConfig = {}): Promise<R> {
    const { isolationLevel = 'serializable', ...options } = object(config, 'config');
    const isolation = oneOf(ISOLATION_LEVELS)(isolationLevel, 'isolationLevel');
    return this.session.atomically(async (session) => body(new Transaction(session)), { ...options, isolation });
  }

  /**
   * Creates a collection for each table among the members of an object, such as a module. It is for tests and
   * experiments: an existing collection gets the new schema, but only a migration converts its rows. It loses a
   * column's rules or a constraint only with `allowRemoval`.
   */
  async createTables(tables: object, options: { signal?: AbortSignal; allowRemoval?: boolean } = {}): Promise<void> {
    const { storage, transactionId } = this.session;
    if (transactionId !== undefined) refuse('createTables in a transaction', 'call it before');
    const { allowRemoval, ...scope } = members(options, { signal, allowRemoval: flag });
    const declarations = declarationsOf(Object.values(tables));
    // A schema can only refer to collections that exist.
    for (const { name } of declarations) await storage.collection(name, scope).declare();
    for (const { name, schema, indexes } of declarations) {
      await storage.collection(name, scope).declare({
        schema: new JsonText(schema),
        allowRemoval,
        indexes: indexes.map(({ filter, ...index }) => ({ ...index, ...(filter && { filter: new JsonText(filter) }) })),
      });
    }
  }
}

export class Transaction extends Database {
  /** Pass this as the `transactionId` option to include other store calls in the transaction. */
  get transactionId(): string {
    return expected(this.session.transactionId);
  }

  /** Ends the transaction without writing, by throwing `TransactionRollbackError`. */
  rollback(): never {
    const error = new TransactionRollbackError('the transaction was rolled back');
    this.session.fail(error);
    throw error;
  }

  /**
   * Runs `body` as a part of this transaction. There are no savepoints: if it throws, no part of the transaction is committed.
   */
  override async transaction<R>(body: (tx: Transaction) => PromiseLike<R>, config: TransactionConfig = {}): Promise<R> {
    members(config, { isolationLevel: oneOf(ISOLATION_LEVELS) });
    try {
      return await body(this);
    } catch (error) {
      this.session.fail(error);
      throw error;
    }
  }
}
