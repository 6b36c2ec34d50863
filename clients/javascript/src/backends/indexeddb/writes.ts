// The calls that write. One that throws changes nothing, because its IndexedDB transaction is aborted.

import { create } from '@bufbuild/protobuf';

import {
  AlreadyExists,
  ConditionFailed,
  expected,
  invalid,
  MeshstoreError,
  QuotaExceeded,
  refused,
} from '../../errors.js';
import { VersionSchema } from '../../generated/meshstore/v1/common_pb.js';
import * as v1 from '../../generated/meshstore/v1/storage_pb.js';
import type { Handlers } from './handlers.js';
import { requireEntry } from './reads.js';
import { checkCount, checkKey, checkValue, mergeMetadata, storedBytes } from './rules.js';
import { DEFAULT_NAMESPACE, emptyNamespace, type Tables } from './tables.js';

const BATCH = { min: 1, max: 1_024 };

export const writes: Handlers = {
  async set(tables, { namespace, set }) {
    const version = await writeWithinLimits(tables, namespace, (target) => setValue(tables, target, expected(set)));
    return { revision: tables.revision, version };
  },

  async setMany(tables, { namespace, sets, perKey }) {
    checkCount('sets', sets, BATCH);
    const lastPerKey = sets.filter(({ key }, index) => sets.findLastIndex((set) => set.key === key) === index);
    const results = await writeWithinLimits(tables, namespace, (target) =>
      changeEach(lastPerKey, { perKey }, async (set) => ({ version: await setValue(tables, target, set) })),
    );
    return { results };
  },

  async delete(tables, { namespace, key, condition }) {
    checkKey(key);
    return { deleted: await deleteValue(tables, await tables.namespace(namespace), { key, condition }) };
  },

  async deleteMany(tables, { namespace, keys, conditions, perKey }) {
    checkCount('keys', keys, BATCH);
    const target = await tables.namespace(namespace);
    const deletions = keys.map((key, index) => ({ key, condition: conditions[index] }));
    const firstPerKey = deletions.filter(({ key }, index) => keys.indexOf(key) === index);
    return {
      results: await changeEach(firstPerKey, { perKey }, async (one) => ({
        deleted: await deleteValue(tables, target, one),
      })),
    };
  },

  async setMetadata(tables, { namespace, key, metadataJson, merge = true, ifAttributesRevision }) {
    const entry = await requireEntry(tables, namespace, key);
    const metadata = expected(entry.metadata);
    const attributesJson = mergeMetadata(metadataJson, merge ? metadata.attributesJson : undefined);
    if (ifAttributesRevision !== undefined && ifAttributesRevision !== metadata.attributesRevision) {
      throw conditionFailed(`the metadata of ${key} was last written at revision ${metadata.attributesRevision}`);
    }
    const { updatedAtMs, modRevision: attributesRevision } = await tables.change();
    await tables.putValue(namespace, {
      ...entry,
      metadata: { ...metadata, attributesJson, attributesRevision, updatedAtMs },
    });
    return { revision: tables.revision };
  },

  async createNamespace(tables, { name, metadataJson, settings }) {
    const namespace = { ...emptyNamespace(name), metadataJson: mergeMetadata(metadataJson || '{}'), settings };
    if (await tables.findNamespace(name)) throw alreadyExists('namespace', name);
    await tables.putNamespace(namespace);
    return { revision: tables.revision };
  },

  async modifyNamespace(tables, { name, metadataJson, maxEntries, maxBytes }) {
    const namespace = await tables.namespace(name);
    const settings = expected(namespace.settings);
    if (metadataJson !== undefined) namespace.metadataJson = mergeMetadata(metadataJson);
    settings.maxEntries = maxEntries ?? settings.maxEntries;
    settings.maxBytes = maxBytes ?? settings.maxBytes;
    await tables.putNamespace({ ...namespace, version: create(VersionSchema, await tables.change(namespace.version)) });
    return { revision: tables.revision };
  },

  async deleteNamespace(tables, { name, recursive }) {
    if (name === DEFAULT_NAMESPACE) throw invalid('namespace', 'default cannot be deleted; clear it instead');
    if ((await tables.namespace(name)).entries > 0n && !recursive) {
      throw refused(`the namespace ${name} contains values; delete it with recursive`);
    }
    await tables.deleteNamespace(name);
    return { revision: tables.revision };
  },

  async clear(tables, { namespace: name }) {
    for (const namespace of name === undefined ? await tables.namespaces() : [await tables.findNamespace(name)]) {
      if (!namespace) continue;
      await tables.deleteValues(namespace.name);
      await tables.putNamespace({ ...namespace, entries: 0n, bytes: 0n });
    }
    return { revision: tables.revision };
  },
};

/** Runs writes to a namespace, which they create if it is new, and checks its limits afterwards. */
async function writeWithinLimits<R>(
  tables: Tables,
  name: string,
  write: (target: v1.NamespaceInfo) => Promise<R>,
): Promise<R> {
  const target = (await tables.findNamespace(name)) ?? emptyNamespace(name);
  const before = { ...target, revision: tables.revision };
  const result = await write(target);
  const { maxEntries, maxBytes } = expected(target.settings);
  if (maxEntries > 0n && target.entries > maxEntries && target.entries > before.entries)
    throw namespaceFull(name, `${maxEntries} values`);
  if (maxBytes > 0n && target.bytes > maxBytes && target.bytes > before.bytes)
    throw namespaceFull(name, `${maxBytes} bytes`);
  if (tables.revision > before.revision) await tables.putNamespace(target);
  return result;
}

/** Changes one key after the other. `change` checks before it writes, so that with `perKey` a refusal leaves no trace. */
async function changeEach<Item extends { key: string }, Result>(
  items: Item[],
  { perKey }: { perKey: boolean },
  change: (item: Item) => Promise<Result>,
): Promise<({ key: string } & (Result | { error: string }))[]> {
  const results: ({ key: string } & (Result | { error: string }))[] = [];
  for (const item of items) {
    try {
      results.push({ key: item.key, ...(await change(item)) });
    } catch (error) {
      if (!perKey || !(error instanceof MeshstoreError)) throw error;
      results.push({ key: item.key, error: error.message });
    }
  }
  return results;
}

/** Writes a value, counts it in `target`, and returns its version. */
async function setValue(tables: Tables, target: v1.NamespaceInfo, set: v1.SetValue): Promise<bigint> {
  const { key, value, metadataJson, overwrite = true, condition } = set;
  checkKey(key);
  checkValue(expected(value));
  const present = await tables.value(target.name, key);
  const { attributesJson = '{}', attributesRevision = 0n } = present?.metadata ?? {};
  const attributes = metadataJson === undefined ? attributesJson : mergeMetadata(metadataJson, attributesJson);
  if (present && !overwrite) throw alreadyExists('value', `${key} in namespace ${target.name}`);
  checkCondition({ key, condition }, present);
  const version = await tables.change(present?.metadata);
  const metadata = {
    ...version,
    principal: 'anonymous',
    attributesJson: attributes,
    attributesRevision: metadataJson === undefined ? attributesRevision : tables.revision,
  };
  await tables.putValue(target.name, create(v1.StorageEntrySchema, { key, value, metadata }));
  target.entries += present ? 0n : 1n;
  target.bytes += storedBytes(key, value) - (present ? storedBytes(key, present.value) : 0n);
  return version.version;
}

interface ConditionalKey {
  key: string;
  condition: v1.WriteCondition | undefined;
}

async function deleteValue(tables: Tables, target: v1.NamespaceInfo, deletion: ConditionalKey): Promise<boolean> {
  checkKey(deletion.key);
  const present = await tables.value(target.name, deletion.key);
  checkCondition(deletion, present);
  if (!present) return false;
  await tables.deleteValue(target.name, present.key);
  target.entries -= 1n;
  target.bytes -= storedBytes(present.key, present.value);
  await tables.putNamespace(target);
  return true;
}

function checkCondition({ key, condition }: ConditionalKey, present: v1.StorageEntry | undefined): void {
  const demanded = condition?.condition;
  const { version = 0n, modRevision = 0n } = present?.metadata ?? {};
  const facts = { exists: present !== undefined, version, modRevision };
  if (demanded?.case === undefined || facts[demanded.case] === demanded.value) return;
  throw conditionFailed(
    present ? `${key}: it has version ${version}, written at revision ${modRevision}` : `${key} does not exist`,
  );
}

function conditionFailed(text: string): ConditionFailed {
  return new ConditionFailed(`the condition does not hold: ${text}`, { text });
}

function alreadyExists(kind: string, name: string): AlreadyExists {
  return new AlreadyExists(`${kind} exists already: ${name}`, { kind, name });
}

function namespaceFull(namespace: string, limit: string): QuotaExceeded {
  return new QuotaExceeded(`no room: storage capacity exceeded: the namespace ${namespace} may hold at most ${limit}`);
}
