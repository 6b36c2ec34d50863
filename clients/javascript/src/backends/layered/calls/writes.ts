// Handlers for write requests. A handler that throws changes nothing, because its draft is discarded.

import { create } from '@bufbuild/protobuf';

import {
  AlreadyExists,
  ConditionFailed,
  expected,
  invalid,
  InvalidArgument,
  LONGEST_DEADLINE_MS,
  QuotaExceeded,
  refused,
} from '../../../errors.js';
import * as v1 from '../../../generated/meshstore/v1/storage_pb.js';
import { DEFAULT_NAMESPACE, ETCD_NAMESPACE, nextVersion, type CallContext, type Table } from '../table.js';
import type { Handlers } from './handlers.js';
import { addNumbers, parseNumber } from './numbers.js';
import { requireValue } from './reads.js';
import {
  BATCH_BYTES,
  checkCount,
  checkKey,
  checkValue,
  expiryOf,
  mergeMetadata,
  storedBytes,
  sum,
  UNCOMMITTED,
} from './rules.js';

const BATCH_ITEMS = 1_024;

export const writes: Handlers = {
  async set(tables, { namespace, set }) {
    const table = await tables.table(namespace);
    return { version: await writeWithinLimits(table, () => setValue(tables.context, table, expected(set))) };
  },

  async setMany(tables, { namespace, sets, perKey }, { isBounded }) {
    checkCount('sets', sets, BATCH_ITEMS);
    const sizes = sets.map(({ key, value, metadataJson = '' }) => storedBytes(key + metadataJson, value));
    if (isBounded && sum(sizes) > BATCH_BYTES) throw invalid('sets', `must have at most ${BATCH_BYTES} bytes together`);
    const table = await tables.table(namespace);
    const lastOfKey = new Map(sets.map(({ key }, index) => [key, index]));
    const lastPerKey = sets.filter(({ key }, index) => lastOfKey.get(key) === index);
    const results = await writeWithinLimits(table, () =>
      changeEach(lastPerKey, { perKey }, async (set) => ({ version: await setValue(tables.context, table, set) })),
    );
    return { results };
  },

  async increment(tables, { namespace, key, byJson, ttlMs }) {
    const { context } = tables;
    checkKey(key);
    const by = parseNumber(byJson);
    if (!by) throw invalid('by', 'must be a number');
    const expiresAtMs = expiryOf(ttlMs, context.nowMs);
    const table = await tables.table(namespace);
    const present = await table.value(key);
    const content = present && expected((await table.entry(present)).value).value;
    const before = content?.case === 'json' ? parseNumber(content.value) : undefined;
    if (present && !before) throw refused(`${key} in namespace ${namespace} cannot be incremented: it is not a number`);
    const valueJson = addNumbers(before, by);
    const set = create(v1.SetValueSchema, { key, value: { value: { case: 'json', value: valueJson } } });
    await writeWithinLimits(table, () => setValue(context, table, set, present?.expiresAtMs ?? expiresAtMs));
    return { valueJson };
  },

  async delete(tables, { namespace, key, condition }) {
    return { deleted: await deleteValue(tables.context, await tables.table(namespace), { key, condition }) };
  },

  async deleteMany(tables, { namespace, keys, conditions, perKey }) {
    checkCount('keys', keys, BATCH_ITEMS);
    const table = await tables.table(namespace);
    const deletions = keys.map((key, index) => ({ key, condition: conditions[index] }));
    const firstPerKey = deletions.filter(({ key }, index) => keys.indexOf(key) === index);
    return {
      results: await changeEach(firstPerKey, { perKey }, async (one) => ({
        deleted: await deleteValue(tables.context, table, one),
      })),
    };
  },

  async setMetadata(tables, { namespace, key, metadataJson, merge = true, ifAttributesRevision }) {
    const { context } = tables;
    const table = await tables.table(namespace);
    const value = await requireValue(table, key);
    const metadata = expected(value.entry.metadata);
    metadata.attributesJson = mergeMetadata(metadataJson, merge ? metadata.attributesJson : undefined);
    if (ifAttributesRevision !== undefined && ifAttributesRevision !== asSeen(context, metadata.attributesRevision)) {
      throw conditionFailed(`the metadata of ${key} was last written at revision ${metadata.attributesRevision}`);
    }
    metadata.attributesRevision = context.revision;
    metadata.updatedAtMs = context.nowMs;
    await table.put(value);
    return {};
  },

  async createNamespace(tables, { name, metadataJson, settings }) {
    const table = await tables.table(name);
    table.info.metadataJson = mergeMetadata(metadataJson || '{}');
    if (table.exists) throw alreadyExists('namespace', name);
    if (settings) table.info.settings = settings;
    table.touch();
    return {};
  },

  async modifyNamespace(tables, { name, metadataJson, maxEntries, maxBytes }) {
    const table = await tables.existing(name);
    const settings = expected(table.info.settings);
    if (metadataJson !== undefined) table.info.metadataJson = mergeMetadata(metadataJson);
    settings.maxEntries = maxEntries ?? settings.maxEntries;
    settings.maxBytes = maxBytes ?? settings.maxBytes;
    table.touch();
    return {};
  },

  async deleteNamespace(tables, { name, recursive }) {
    if (name === DEFAULT_NAMESPACE) throw invalid('namespace', 'default cannot be deleted; clear it instead');
    const table = await tables.existing(name);
    if (!recursive && (await table.show()).entries > 0n) {
      throw refused(`the namespace ${name} contains values; delete it with recursive`);
    }
    table.delete();
    return {};
  },

  async clear(tables, { namespace }) {
    const table = await tables.table(expected(namespace));
    if (table.exists) table.clear();
    return {};
  },

  async clearAll(tables) {
    for (const table of await tables.tables()) {
      if (table.exists && table.info.name !== ETCD_NAMESPACE) table.clear();
    }
    return {};
  },
};

/** Runs writes to a namespace, then checks its limits. A namespace that is over its limits may still shrink. */
async function writeWithinLimits<R>(table: Table, write: () => Promise<R>): Promise<R> {
  const { maxEntries, maxBytes } = expected(table.info.settings);
  if (maxEntries === 0n && maxBytes === 0n) return write();
  const before = await table.show();
  const result = await write();
  const { name, entries, bytes } = await table.show();
  if (maxEntries > 0n && entries > maxEntries && entries > before.entries) {
    throw namespaceFull(name, `${maxEntries} values`);
  }
  if (maxBytes > 0n && bytes > maxBytes && bytes > before.bytes) throw namespaceFull(name, `${maxBytes} bytes`);
  return result;
}

/** Changes the keys in turn. `change` validates before it writes, so with `perKey` a rejected key is unchanged. */
async function changeEach<Item extends { key: string }, Result>(
  items: Item[],
  { perKey }: { perKey: boolean },
  change: (item: Item) => Promise<Result>,
): Promise<({ key: string } & (Result | { error: string }))[]> {
  if (!perKey) items.forEach(({ key }) => checkKey(key));
  const results: ({ key: string } & (Result | { error: string }))[] = [];
  for (const item of items) {
    try {
      results.push({ key: item.key, ...(await change(item)) });
    } catch (error) {
      const isAboutKey =
        error instanceof InvalidArgument || error instanceof AlreadyExists || error instanceof ConditionFailed;
      if (!perKey || !isAboutKey) throw error;
      results.push({ key: item.key, error: error.message });
    }
  }
  return results;
}

/** Writes a value, and returns its version. Returns 0 in a transaction, where the version is assigned at commit. */
async function setValue(
  context: CallContext,
  table: Table,
  set: v1.SetValue,
  expiresAtMs = expiryOf(set.ttlMs, context.nowMs),
): Promise<bigint> {
  const { key, value, metadataJson, overwrite = true, condition } = set;
  checkKey(key);
  checkValue(expected(value));
  const present = (await table.value(key))?.entry;
  const { attributesJson = '{}', attributesRevision = 0n } = present?.metadata ?? {};
  const attributes = metadataJson === undefined ? attributesJson : mergeMetadata(metadataJson, attributesJson);
  if (present && !overwrite) throw alreadyExists('value', `${key} in namespace ${table.info.name}`);
  checkCondition(context, { key, condition }, present);
  const version = nextVersion(context, present?.metadata);
  const metadata = {
    ...version,
    principal: 'anonymous',
    attributesJson: attributes,
    attributesRevision: metadataJson === undefined ? attributesRevision : context.revision,
  };
  const entry = create(v1.StorageEntrySchema, { key, value, metadata });
  await table.put({ entry, contentKey: '', bytes: storedBytes(key, value), expiresAtMs });
  return context.revision === UNCOMMITTED ? 0n : version.version;
}

interface ConditionalKey {
  key: string;
  condition: v1.WriteCondition | undefined;
}

async function deleteValue(context: CallContext, table: Table, deletion: ConditionalKey): Promise<boolean> {
  checkKey(deletion.key);
  const present = await table.value(deletion.key);
  checkCondition(context, deletion, present?.entry);
  if (present) table.remove(present);
  return present !== undefined;
}

/**
 * Maps the call's own revision to `UNCOMMITTED`, which is what the caller saw: a transaction's writes had no revision
 * yet when its conditions were specified.
 */
function asSeen(context: CallContext, revision: bigint): bigint {
  return revision === context.revision ? UNCOMMITTED : revision;
}

function checkCondition(
  context: CallContext,
  { key, condition }: ConditionalKey,
  present: v1.StorageEntry | undefined,
): void {
  const demanded = condition?.condition;
  const { version = 0n, modRevision = 0n } = present?.metadata ?? {};
  const facts = { exists: present !== undefined, version, modRevision: asSeen(context, modRevision) };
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
  const text = `storage capacity exceeded: the namespace ${namespace} may hold at most ${limit}`;
  return new QuotaExceeded(`no room: ${text}`, { text, cause: 'QUOTA', retry_after_ms: String(LONGEST_DEADLINE_MS) });
}
