// Calls by the stock client `@connectrpc/connect-web` and generated code alone. It runs in Node.js and in a browser.

import { Code, ConnectError, createClient } from '@connectrpc/connect';
import { createConnectTransport, createGrpcWebTransport } from '@connectrpc/connect-web';

import { ErrorInfoSchema } from '../../dist/generated/google/rpc/details_pb.js';
import { Storage } from '../../dist/generated/meshstore/v1/storage_pb.js';
import { Watch } from '../../dist/generated/meshstore/v1/watch_pb.js';

export const PROTOCOLS = {
  'connect-json': (baseUrl) => createConnectTransport({ baseUrl }),
  'connect-binary': (baseUrl) => createConnectTransport({ baseUrl, useBinaryFormat: true }),
  'grpc-web': (baseUrl) => createGrpcWebTransport({ baseUrl }),
};

export const EXPECTED = {
  read: '{"text":"<b>ü</b>"}',
  watched: '{"text":"<b>ü</b>"}',
  missing: ['NotFound', 'NOT_FOUND'],
  badWatch: ['InvalidArgument', 'INVALID_ARGUMENT'],
  largestVersion: ['Aborted', 'CONDITION_FAILED'],
};

export async function stockCalls({ protocol, baseUrl }) {
  const transport = PROTOCOLS[protocol](baseUrl);
  const storage = createClient(Storage, transport);
  const watches = createClient(Watch, transport);
  const namespace = protocol;
  const stop = new AbortController();
  const watch = (value) =>
    watches.watch({ what: { case: 'values', value } }, { signal: stop.signal })[Symbol.asyncIterator]();

  const stream = watch({ namespace });
  await stream.next();
  const set = { key: 'k', value: { value: { case: 'json', value: EXPECTED.read } } };
  await storage.set({ namespace, set });
  let watched;
  while (!watched)
    watched = (await stream.next()).value.told.value.changes?.find(({ change }) => change.case === 'value');

  const condition = { condition: { case: 'version', value: 2n ** 64n - 1n } };
  const seen = {
    read: (await storage.get({ namespace, key: 'k' })).entry.value.value.value,
    watched: watched.change.value.now.value.value.value,
    missing: await storage.get({ namespace, key: 'none' }).catch(described),
    badWatch: await watch({ namespace: 'a/b' }).next().catch(described),
    largestVersion: await storage.set({ namespace, set: { ...set, condition } }).catch(described),
  };
  stop.abort();
  return seen;
}

function described(thrown) {
  const error = ConnectError.from(thrown);
  return [Code[error.code], error.findDetails(ErrorInfoSchema)[0]?.reason ?? error.message];
}
