// Turns the errors of a driver into those of the package.

import { MeshstoreError, Unavailable } from '../../errors.js';
import type { Database } from './database.js';

/** The database did not respond, or failed transiently. A read can be retried; a commit may have been applied. */
export class ConnectionLost extends Unavailable {}

/** Wraps a database to throw only `MeshstoreError`. The driver's error is not the `cause`: it may hold a secret. */
export function withOwnErrors(database: Database, secrets: readonly string[]): Database {
  let isClosed = false;

  async function translated<R>(call: () => Promise<R>): Promise<R> {
    // Work that has outlasted its deadline must not connect again.
    if (isClosed) throw new Unavailable('unavailable: the store is closed; open it again');
    try {
      return await call();
    } catch (error) {
      if (error instanceof MeshstoreError) throw error;
      const refusal = database.refusal(error);
      const failure =
        refusal ?? new ConnectionLost(`unavailable: ${database.name} cannot be reached`, { cause: 'UNREACHABLE' });
      const Class = failure.constructor as typeof MeshstoreError;
      throw new Class(`${failure.message}: ${reasonOf(error, secrets)}`, failure.details);
    }
  }

  return {
    name: database.name,
    open: () => translated(() => database.open()),
    get: (keys) => translated(() => database.get(keys)),
    keys: (range, limit) => translated(() => database.keys(range, limit)),
    commit: (commit) => translated(() => database.commit(commit)),
    write: (changes) => translated(() => database.write(changes)),
    refusal: (error) => database.refusal(error),
    close() {
      const closing = translated(() => database.close());
      isClosed = true;
      return closing;
    },
  };
}

/** The message of a driver's error, without secrets. */
export function reasonOf(error: unknown, secrets: readonly string[]): string {
  // If a host has several addresses, Node.js throws an `AggregateError` with no message and one error per address.
  const { message, errors } = Object(error) as Partial<AggregateError>;
  const reason = message || errors?.join('; ') || String(error);
  return secrets.reduce((text, secret) => text.replaceAll(secret, '***'), reason);
}
