// The calls that create, read, replace and delete each kind of item. Every change is conditional on the revision that
// was read.

import { toJsonString, type MessageInitShape } from '@bufbuild/protobuf';
import { Code, ConnectError } from '@connectrpc/connect';

import { shellQuote } from '../../format';
import { Broker, type Document } from '../../generated/meshstore/v1/broker_pb';
import type { Version } from '../../generated/meshstore/v1/common_pb';
import {
  EnvelopeSchema,
  Mesh,
  type ChangeSchema,
  type GetMessageResponse,
  type GetStateResponse,
} from '../../generated/meshstore/v1/mesh_pb';
import { Storage, type StorageEntry, type StorageMetadata } from '../../generated/meshstore/v1/storage_pb';
import { client } from '../../shell/api';
import { contentOf, type Content, type Item, type Source } from './items';
import { checkedJson } from './json';
import { toJson } from './notation';

type Change = MessageInitShape<typeof ChangeSchema>;
type RecordKind = 'message' | 'state' | 'config';

/** The revision of a record that does not exist. */
const ABSENT = 0n;

const JSON_NOTE = 'The value is JSON, so text goes in double quotes.';

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);

function required<T>(part: T | undefined): T {
  if (part === undefined) throw new ConnectError('the response of the node is incomplete', Code.Internal);
  return part;
}

function versionFields(
  metadataOrVersion?: Version | StorageMetadata,
): Pick<Item, 'revision' | 'version' | 'updatedAtMs'> {
  const { modRevision, version, updatedAtMs } = required(metadataOrVersion);
  return { revision: modRevision, version, updatedAtMs };
}

export function documentItem({ id, json, revision, version, updatedAtMs }: Document): Item {
  return { key: id, content: { kind: 'json', text: json }, revision, version, updatedAtMs };
}

export function documents(collection: string): Source {
  const broker = client(Broker);
  return {
    name: collection,
    historyTarget: `collection:${collection}`,
    noun: 'document',
    keyName: '_id',
    contentName: 'document',
    hasMemberColumns: true,
    deleteNote: 'Documents that refer to it are deleted or changed, too, if their schema says so.',
    createNote: "JSON, or as in mongosh: {item: 'tea', at: new Date()}. Without an _id it gets one.",
    create: async (text) => {
      const { results } = await broker.insert({ collection, documentsJson: [await toJson('document', text)] });
      return required(results[0]).id;
    },
    read: async (id) => documentItem(required((await broker.getDocument({ collection, id })).document)),
    replace: ({ key, revision }, documentJson) =>
      broker.replace({ collection, id: key, documentJson, ifRevision: revision }),
    remove: async ({ key, revision }) => {
      const filterJson = JSON.stringify({ _id: key });
      const { deleted } = await broker.deleteDocuments({ collection, filterJson, ifRevision: revision });
      if (deleted === 0n) throw new ConnectError(`document not found: ${key}`, Code.NotFound);
    },
  };
}

export function valueItem({ key, value, metadata }: StorageEntry): Item {
  const stored = required(value).value;
  const content: Content =
    stored.case === 'json' ? { kind: 'json', text: stored.value } : contentOf(required(stored.value));
  return { key, content, lease: metadata?.lease, ...versionFields(metadata) };
}

export function values(namespace: string): Source {
  const storage = client(Storage);
  const ifUnchanged = ({ revision }: Item) => ({ condition: { case: 'modRevision' as const, value: revision } });
  return {
    name: namespace,
    historyTarget: `namespace:${namespace}`,
    noun: 'value',
    keyName: '$key',
    contentName: '$value',
    hasMemberColumns: true,
    createNote: JSON_NOTE,
    create: async (text, key) => {
      const value = { case: 'json' as const, value: checkedJson(text) };
      await storage.set({ namespace, set: { key, value: { value }, overwrite: false } });
      return key;
    },
    read: async (key) => valueItem(required((await storage.get({ namespace, key })).entry)),
    replace: async (item, text) => {
      const value =
        item.content.kind === 'json'
          ? { case: 'json' as const, value: text }
          : { case: 'data' as const, value: utf8(text) };
      // Only a write changes the expiry, so the condition covers it.
      const [expiry] = (await storage.getTimeToLive({ namespace, keys: [item.key] })).values;
      const lifetime = item.lease ? { lease: item.lease } : { ttlMs: expiry?.remainingMs };
      const set = { key: item.key, value: { value }, ...lifetime, condition: ifUnchanged(item) };
      return storage.set({ namespace, set });
    },
    remove: (item) => storage.delete({ namespace, key: item.key, condition: ifUnchanged(item) }),
  };
}

/**
 * Applies `change`, or deletes the record if it is omitted. Only a transaction supports conditions on these records.
 */
async function transact(kind: RecordKind, item: Pick<Item, 'key' | 'revision'>, change?: Change): Promise<void> {
  const record = { record: { case: kind, value: item.key } };
  const { succeeded } = await client(Mesh).transact({
    preconditions: [{ record, condition: { case: 'modRevision', value: item.revision } }],
    changes: [change ?? { change: { case: 'delete', value: record } }],
    keepLeases: true,
  });
  if (!succeeded && item.revision === ABSENT) throw new ConnectError(`${item.key} exists already`, Code.AlreadyExists);
  if (!succeeded) throw new ConnectError(`${item.key} has changed`, Code.Aborted);
}

const putState = (key: string, text: string): Change => ({
  change: { case: 'putState', value: { key, value: utf8(text) } },
});
const saveConfig = (key: string, json: string): Change => ({ change: { case: 'saveConfig', value: { key, json } } });

export function messageItem({ message, version }: Pick<GetMessageResponse, 'message' | 'version'>): Item {
  const { id, from, to, timestamp, content, large, envelope } = required(message);
  const attributes: Item['attributes'] = [
    ['from', JSON.stringify(from)],
    ['to', JSON.stringify(to)],
    ['timestamp', String(timestamp)],
  ];
  if (envelope) attributes.push(['envelope', toJsonString(EnvelopeSchema, envelope, { useProtoFieldName: true })]);
  const command = `meshstore message get ${shellQuote(id)} --output FILE`;
  return {
    key: id,
    content: large ? { kind: 'large', size: large.size, command } : contentOf(content),
    attributes,
    ...versionFields(version),
  };
}

export const MESSAGES: Source = {
  name: 'messages',
  historyTarget: 'messages',
  noun: 'message',
  keyName: 'id',
  contentName: 'content',
  read: async (id) => messageItem(await client(Mesh).getMessage({ id })),
  remove: (item) => transact('message', item),
};

export function stateItem({ key, value, version }: GetStateResponse): Item {
  return { key, content: contentOf(value), ...versionFields(version) };
}

export const STATE: Source = {
  name: 'state',
  historyTarget: 'state',
  noun: 'value',
  keyName: 'key',
  contentName: 'value',
  createNote: 'The value is any text.',
  create: (text, key) => transact('state', { key, revision: ABSENT }, putState(key, text)).then(() => key),
  read: async (key) => stateItem(await client(Mesh).getState({ key })),
  replace: (item, text) => transact('state', item, putState(item.key, text)),
  remove: (item) => transact('state', item),
};

export const CONFIGURATION: Source = {
  name: 'configuration',
  historyTarget: 'config',
  noun: 'value',
  keyName: 'key',
  contentName: 'value',
  createNote: JSON_NOTE,
  create: (text, key) =>
    transact('config', { key, revision: ABSENT }, saveConfig(key, checkedJson(text))).then(() => key),
  read: async (key) => {
    const { valueJson, version } = await client(Mesh).getConfig({ key });
    return { key, content: { kind: 'json', text: valueJson }, ...versionFields(version) };
  },
  replace: (item, json) => transact('config', item, saveConfig(item.key, json)),
  remove: (item) => transact('config', item),
};
