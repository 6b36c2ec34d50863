// Code shared by the server-based databases: settings, drivers and error reasons.

import { PermissionDenied, QuotaExceeded, Unauthenticated, Unavailable, type MeshstoreError } from '../../errors.js';
import { requireInstalled } from '../../installed.js';

export interface ServerSettings {
  url: string;
  /** The table, the collection, or the key prefix. It needs no escaping. */
  name: string;
  /** A connection that does not respond within this time is dropped. */
  timeoutMs: number;
  /** The maximum number of connections to PostgreSQL. */
  poolSize: number;
  /** Whether a Redis that can evict the store is accepted. */
  allowEviction: boolean;
}

export type Reason = 'credentials' | 'permission' | 'full' | 'other';

export function loadDriver<Driver>(backend: string, driver: string): Driver {
  const loaded = requireInstalled<Driver>(driver);
  if (loaded) return loaded;
  throw new Unavailable(`unavailable: the backend ${backend} needs the package ${driver}; run: npm install ${driver}`);
}

export function refusalOf(backend: string, reason: Reason): MeshstoreError {
  switch (reason) {
    case 'credentials':
      return new Unauthenticated(`${backend} does not accept the user or the password in url`);
    case 'permission':
      return new PermissionDenied(`the user in url lacks a permission in ${backend}`);
    case 'full':
      return new QuotaExceeded(`no room: ${backend} is full`, { cause: 'DISK_FULL' });
    default:
      return new Unavailable(`unavailable: ${backend} has refused the request`);
  }
}
