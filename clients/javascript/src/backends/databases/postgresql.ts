// A store in one table of PostgreSQL. Keys are `bytea`, because `text` has no NUL and sorts by a locale. The head is the row with
// the empty key.
//
// Each method is a single statement. So it is atomic, and a process that hangs cannot leave a transaction open.
//
// Statements time out on the server. A backend that waits for a lock does not notice that its client has disconnected, so with only
// a timeout in the client, each retry would leave another connection behind.

import type * as pg from 'pg';

import { Unavailable, type MeshstoreError } from '../../errors.js';
import {
  EMPTY_HEAD,
  foreignData,
  splitChanges,
  type Changes,
  type Commit,
  type Database,
  type Properties,
  type Range,
  type Reading,
} from '../layered/database.js';
import { ConnectionLost } from '../layered/failures.js';
import { loadDriver, refusalOf, type Reason, type ServerSettings } from './server.js';

/** How much longer the client's statement timeout is than the server's, so that the server's fires first. */
const RESPONSE_GRACE_MS = 1_000;

const UNDEFINED_TABLE = '42P01';
/** No unique index matches `ON CONFLICT`. */
const INVALID_COLUMN_REFERENCE = '42P10';
const QUERY_CANCELED = '57014';
const SERIALIZATION_FAILURE = '40001';
/** No such column, no such operator, or the name is that of an index or a type. */
const OTHER_SHAPE = /^(42703|42883|42809)$/;
/** The table, its type, or their rows in the catalogue exist already. */
const CREATED_BY_ANOTHER = /^(42P07|42710|23505)$/;
/** Errors of the connection, deadlocks, too many connections, lock timeouts, shutdowns, and faults of the server or a pooler. */
const TRANSIENT = /^(08|40|53300|55P03|57|58|XX)/;
const REASONS: Record<string, Reason> = {
  '28000': 'credentials',
  '28P01': 'credentials',
  '42501': 'permission',
  '53100': 'full',
};

export class PostgreSql implements Database {
  readonly name = 'postgresql';
  readonly #driver = loadDriver<typeof pg>(this.name, 'pg');
  readonly #settings: ServerSettings;
  readonly #table: string;
  #pool: pg.Pool;
  #isOpen = false;

  constructor(settings: ServerSettings) {
    this.#settings = settings;
    this.#table = `"${settings.name}"`;
    // Parse the URL now. The pool parses it only on connecting, where a typo would look like a lost connection.
    void new this.#driver.Client(settings.url);
    this.#pool = this.#newPool({ statement_timeout: settings.timeoutMs });
  }

  async open(): Promise<Properties> {
    await this.#connect();
    try {
      await this.get([]);
    } catch (error) {
      if (OTHER_SHAPE.test(this.#codeOf(error))) throw foreignData(`the table ${this.#table}`);
      if (this.#codeOf(error) !== UNDEFINED_TABLE) throw error;
      await this.#createTable();
    }
    this.#isOpen = true;
    const { rowCount } = await this.#query("SELECT WHERE current_setting('synchronous_commit') <> 'off'");
    return { isDurable: rowCount === 1 };
  }

  async get(keys: string[]): Promise<Reading> {
    const { rows } = await this.#query<{ key: Buffer; value: Buffer; now: string }>(
      `SELECT key, value, floor(extract(epoch FROM now()) * 1000)::bigint::text AS now
       FROM ${this.#table} WHERE key = ANY($1::bytea[])`,
      [['', ...keys].map((key) => Buffer.from(key))],
    );
    const found = new Map(rows.map((row) => [row.key.toString(), row]));
    const head = found.get('');
    if (!head) throw await this.#missingHead();
    const values = keys.map((key) => found.get(key)?.value);
    return { values, head: head.value.toString(), isExact: true, nowMs: BigInt(head.now) };
  }

  async keys({ from, to }: Range, limit: number): Promise<string[]> {
    const { rows } = await this.#query<{ key: Buffer }>(
      `SELECT key FROM ${this.#table} WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3`,
      [Buffer.from(from), Buffer.from(to), limit],
    );
    return rows.map(({ key }) => key.toString());
  }

  async commit({ parent, head, changes }: Commit): Promise<boolean> {
    const swap = `UPDATE ${this.#table} SET value = $5 WHERE key = '' AND value = $4 RETURNING 1`;
    try {
      return await this.#changeIf(swap, [Buffer.from(parent), Buffer.from(head)], changes);
    } catch (error) {
      // A lost race is reported this way if the database's default isolation level is stricter than read committed.
      if (this.#codeOf(error) === SERIALIZATION_FAILURE) return false;
      throw error;
    }
  }

  async write(changes: Changes): Promise<void> {
    await this.#changeIf('SELECT 1', [], changes);
  }

  refusal(error: unknown): MeshstoreError | undefined {
    const code = this.#codeOf(error);
    // The driver itself fails if the server asks for a password and there is none.
    if (code === '') return String(error).includes('SASL') ? refusalOf(this.name, 'credentials') : undefined;
    // A server that panics may have written the commit to its log.
    if (TRANSIENT.test(code) || (error as pg.DatabaseError).severity === 'PANIC') return undefined;
    if (code === UNDEFINED_TABLE) {
      return new Unavailable(
        `unavailable: the table ${this.#table} was dropped or renamed; restore it, or open the store again to start with an empty one`,
      );
    }
    if (code === INVALID_COLUMN_REFERENCE) {
      return new Unavailable(
        `unavailable: the primary key of the table ${this.#table} was dropped; run ALTER TABLE ${this.#table} ADD PRIMARY KEY (key)`,
      );
    }
    return refusalOf(this.name, REASONS[code] ?? 'other');
  }

  close(): Promise<void> {
    return this.#pool.end();
  }

  #newPool(parameters: Pick<pg.PoolConfig, 'statement_timeout'>): pg.Pool {
    const { url, timeoutMs, poolSize } = this.#settings;
    const pool = new this.#driver.Pool({
      ...parameters,
      connectionString: url,
      fallback_application_name: 'meshstore',
      max: poolSize,
      connectionTimeoutMillis: timeoutMs,
      query_timeout: timeoutMs + RESPONSE_GRACE_MS,
      keepAlive: true,
      allowExitOnIdle: true,
    });
    // The pool drops an idle connection that breaks. Without a listener the error event would crash the process.
    return pool.on('error', () => undefined);
  }

  /**
   * A pooler such as PgBouncer refuses `statement_timeout` as a startup parameter, so the store does without it there. `SET` is no
   * substitute: it would change a session that other clients of the pooler share.
   */
  async #connect(): Promise<void> {
    try {
      (await this.#pool.connect()).release();
    } catch (error) {
      if (!String(error).includes('statement_timeout')) throw error;
      await this.#pool.end();
      this.#pool = this.#newPool({});
    }
  }

  async #query<Row extends pg.QueryResultRow>(text: string, parameters?: unknown[]): Promise<pg.QueryResult<Row>> {
    try {
      return await this.#pool.query<Row>(text, parameters);
    } catch (error) {
      if (this.#codeOf(error) !== QUERY_CANCELED) throw error;
      throw new ConnectionLost(
        `unavailable: postgresql has cancelled a statement on the table ${this.#table}, which may be locked: ${(error as Error).message}`,
      );
    }
  }

  async #missingHead(): Promise<Unavailable> {
    const table = `the table ${this.#table}`;
    const isEmpty = (await this.#query(`SELECT FROM ${this.#table} LIMIT 1`)).rowCount === 0;
    if (!isEmpty && !this.#isOpen) return foreignData(table);
    const cause = isEmpty ? 'was emptied by TRUNCATE or DELETE' : 'has lost rows to TRUNCATE or DELETE';
    return new Unavailable(
      `unavailable: ${table} ${cause}; restore it from a backup, or drop it and open the store again to start with an empty one`,
    );
  }

  /** Applies the changes if the statement `guard` returns a row. The parameters of `guard` start at `$4`. */
  async #changeIf(guard: string, parameters: Buffer[], changes: Changes): Promise<boolean> {
    const { puts, deletions } = splitChanges(changes);
    const { rowCount } = await this.#query(
      `WITH guard AS (${guard}),
       deleted AS (DELETE FROM ${this.#table} WHERE key = ANY($1::bytea[]) AND EXISTS (SELECT FROM guard)),
       written AS (
         INSERT INTO ${this.#table} (key, value) SELECT * FROM unnest($2::bytea[], $3::bytea[]) WHERE EXISTS (SELECT FROM guard)
         ON CONFLICT (key) DO UPDATE SET value = excluded.value
       )
       SELECT FROM guard`,
      [
        deletions.map((key) => Buffer.from(key)),
        puts.map(({ key }) => Buffer.from(key)),
        puts.map(({ value }) => Buffer.from(value)),
        ...parameters,
      ],
    );
    return rowCount === 1;
  }

  async #createTable(): Promise<void> {
    try {
      // The statements of one request are one transaction.
      await this.#query(
        `CREATE TABLE ${this.#table} (key bytea PRIMARY KEY, value bytea NOT NULL);
         INSERT INTO ${this.#table} VALUES ('', '${EMPTY_HEAD}')`,
      );
    } catch (error) {
      if (!CREATED_BY_ANOTHER.test(this.#codeOf(error))) throw error;
    }
  }

  /** The SQLSTATE; empty if the error is not the server's. */
  #codeOf(error: unknown): string {
    return (error instanceof this.#driver.DatabaseError && error.code) || '';
  }
}
