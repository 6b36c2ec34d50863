// A store in one table of PostgreSQL. Keys are `bytea`, because `text` has no NUL and sorts by a locale. The head is the row with
// the empty key.
//
// Each method is a single statement. So it is atomic, and a process that hangs cannot leave a transaction open.

import type * as pg from 'pg';

import type { MeshstoreError } from '../../errors.js';
import {
  EMPTY_HEAD,
  foreignData,
  splitChanges,
  type Changes,
  type Commit,
  type Database,
  type Range,
  type Reading,
} from '../layered/database.js';
import { loadDriver, refusalOf, type Reason, type ServerSettings } from './server.js';

const UNDEFINED_TABLE = '42P01';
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
  readonly #pool: pg.Pool;
  readonly #table: string;

  constructor({ url, name, timeoutMs }: ServerSettings) {
    this.#table = `"${name}"`;
    // The pool would read the URL only when it connects, and a mistake in it would look like a lost connection.
    void new this.#driver.Client(url);
    this.#pool = new this.#driver.Pool({
      connectionString: url,
      fallback_application_name: 'meshstore',
      connectionTimeoutMillis: timeoutMs,
      query_timeout: timeoutMs,
      keepAlive: true,
      allowExitOnIdle: true,
    });
    // The pool drops an idle connection that breaks. Without a listener the event would end the process.
    this.#pool.on('error', () => undefined);
  }

  async open(): Promise<{ isDurable: boolean }> {
    try {
      await this.get([]);
    } catch (error) {
      if (OTHER_SHAPE.test(this.#codeOf(error))) throw foreignData(`the table ${this.#table}`);
      if (this.#codeOf(error) !== UNDEFINED_TABLE) throw error;
      await this.#createTable();
    }
    const { rowCount } = await this.#pool.query("SELECT WHERE current_setting('synchronous_commit') <> 'off'");
    return { isDurable: rowCount === 1 };
  }

  async get(keys: string[]): Promise<Reading> {
    const { rows } = await this.#pool.query<{ key: Buffer; value: Buffer; now: string }>(
      `SELECT key, value, floor(extract(epoch FROM now()) * 1000)::bigint::text AS now
       FROM ${this.#table} WHERE key = ANY($1::bytea[])`,
      [['', ...keys].map((key) => Buffer.from(key))],
    );
    const found = new Map(rows.map((row) => [row.key.toString(), row]));
    const head = found.get('');
    if (!head) throw foreignData(`the table ${this.#table}`);
    const values = keys.map((key) => found.get(key)?.value);
    return { values, head: head.value.toString(), isExact: true, nowMs: BigInt(head.now) };
  }

  async keys({ from, to }: Range, limit: number): Promise<string[]> {
    const { rows } = await this.#pool.query<{ key: Buffer }>(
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
      // This is how a lost race ends if the database's default isolation is stricter than read committed.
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
    return refusalOf(this.name, REASONS[code] ?? 'other');
  }

  close(): Promise<void> {
    return this.#pool.end();
  }

  /** Makes changes if the statement `guard` returns a row. Its parameters begin with `$4`. */
  async #changeIf(guard: string, parameters: Buffer[], changes: Changes): Promise<boolean> {
    const { puts, deletions } = splitChanges(changes);
    const { rowCount } = await this.#pool.query(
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
      await this.#pool.query(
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
