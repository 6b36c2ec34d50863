// Converts an IndexedDB database from the first format, which had one object store each for values, namespaces and the
// revision. The conversion runs in the upgrade transaction, so it is atomic.

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { IDBPTransaction } from 'idb';

import { NamespaceRecordSchema, ValueRecordSchema } from '../../generated/layered/records_pb.js';
import { StorageEntrySchema } from '../../generated/meshstore/v1/storage_pb.js';
import { storedBytes } from '../layered/calls/rules.js';
import { newHead, type Changes, type Head } from '../layered/database.js';
import { NAMESPACES, newDataPrefix, VALUES } from '../layered/records/layout.js';

export const FIRST_FORMAT_STORES = ['values', 'namespaces', 'state'];

export type Upgrade = IDBPTransaction<unknown, string[], 'versionchange'>;

/** Writes the records, and returns their head. */
export async function convertFirstFormat(upgrade: Upgrade, write: (changes: Changes) => Promise<void>): Promise<Head> {
  const revision: bigint = (await upgrade.objectStore('state').get('revision')) ?? 0n;
  for await (const { key: name, value: info } of upgrade.objectStore('namespaces')) {
    const namespace = create(NamespaceRecordSchema, { info, prefix: newDataPrefix(), changedRevision: revision });
    await write(new Map([[NAMESPACES + (name as string), toBinary(NamespaceRecordSchema, namespace)]]));
    // In IndexedDB an array is greater than every string, so this range has all keys of the namespace.
    for await (const { value: entry } of upgrade.objectStore('values').iterate(IDBKeyRange.bound([name], [name, []]))) {
      const { key, value } = fromBinary(StorageEntrySchema, entry);
      const record = create(ValueRecordSchema, { entry, bytes: storedBytes(key, value) });
      await write(new Map([[namespace.prefix + VALUES + key, toBinary(ValueRecordSchema, record)]]));
    }
  }
  return newHead(revision);
}
