// Drizzle features that this layer does not support. Calling one fails to compile and throws; both errors name an alternative.

import { refused } from '../errors.js';

/** A function that cannot be called. The compiler's message shows the advice. */
export type Unsupported<Advice extends string> = (this: `not supported: ${Advice}`, ...ignored: unknown[]) => never;

export function refuse(name: string, advice: string): never {
  throw refused(`meshstore/data does not support ${name}: ${advice}`);
}

export function unsupported<Advice extends string>(name: string, advice: Advice): Unsupported<Advice> {
  return () => refuse(name, advice);
}

export const NO_SEQUENCES = 'the store has no sequences; use uuid().defaultRandom()';
export const NO_SQL = 'the store runs no SQL; use the operators, increment(), excluded() or defaultNow()';
export const USE_JOINS = 'use innerJoin() or leftJoin()';
export const USE_TWO_QUERIES = 'run two queries in a transaction';

export const serial = unsupported('serial', NO_SEQUENCES);
export const smallserial = unsupported('smallserial', NO_SEQUENCES);
export const bigserial = unsupported('bigserial', NO_SEQUENCES);
export const char = unsupported('char', 'use varchar(), which does not pad');
export const time = unsupported('time', 'use text() or timestamp()');
export const interval = unsupported('interval', 'store a number of milliseconds');
export const pgSchema = unsupported('pgSchema', 'name a table of another service SERVICE.TABLE');
export const pgView = unsupported('pgView', 'write a function that returns the query');
export const foreignKey = unsupported('foreignKey', 'use references() on the column');
export const relations = unsupported('relations', USE_JOINS);
export const exists = unsupported('exists', USE_JOINS);
export const notExists = unsupported('notExists', 'use leftJoin() with isNull()');
export const sql = unsupported('sql', NO_SQL);
