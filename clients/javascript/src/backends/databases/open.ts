// Opens a store in PostgreSQL, MongoDB or Redis.

import type { Backend } from '../../backend.js';
import { secretsOf } from '../../database-url.js';
import { invalid, MeshstoreError } from '../../errors.js';
import type { DatabaseOptions } from '../../options.js';
import { LayeredBackend } from '../layered/backend.js';
import type { Database } from '../layered/database.js';
import { reasonOf } from '../layered/failures.js';
import { MongoDb } from './mongodb.js';
import { PostgreSql } from './postgresql.js';
import { Redis } from './redis.js';

const DATABASES = { postgresql: PostgreSql, mongodb: MongoDb, redis: Redis };

export function openDatabase({
  backend,
  url,
  name = 'meshstore',
  deadlineMs = 10_000,
  poolSize = 10,
  allowEviction = false,
}: DatabaseOptions): Promise<Backend> {
  const secrets = secretsOf(url);
  let database: Database;
  try {
    database = new DATABASES[backend]({ url, name, timeoutMs: deadlineMs, poolSize, allowEviction });
  } catch (error) {
    if (error instanceof MeshstoreError) throw error;
    throw invalid('url', `is not accepted by the driver: ${reasonOf(error, secrets)}`);
  }
  return LayeredBackend.open(database, { deadlineMs, isBounded: true, secrets });
}
