// The option `strictNamespaces`: a missing namespace is `NotFound` instead of empty.
//
// Backends are unaware of the option. A call that found nothing, and so changed nothing, is followed by
// `ShowNamespace`; if that fails, its error replaces the call's result. Only `CreateIndex` is checked in advance, since
// it would create the namespace.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from '@bufbuild/protobuf';

import { isWrite, type CallContext, type Connection } from './backend.js';
import { ConditionFailed, NotFound } from './errors.js';
import { Storage } from './generated/meshstore/v1/storage_pb.js';
import { LINEARIZABLE } from './requests.js';

type Methods = typeof Storage.method;

/**
 * The calls that are checked afterwards, each with a test of whether a missing namespace would explain its response.
 */
const IS_EMPTY: { [Name in keyof Methods]?: (response: MessageShape<Methods[Name]['output']>) => boolean } = {
  get: () => false,
  getMetadata: () => false,
  setMetadata: () => false,
  history: () => false,
  restore: () => false,
  has: ({ exists }) => !exists,
  getMany: ({ entries }) => entries.length === 0,
  count: ({ count }) => count === 0n,
  list: ({ keys }) => keys.length === 0,
  query: ({ entries }) => entries.length === 0,
  listIndexes: ({ indexes }) => indexes.length === 0,
  delete: ({ deleted }) => !deleted,
  deleteMany: ({ results }) => !results.some(({ deleted }) => deleted),
};

const CREATES_NAMESPACE = new Set<keyof Methods>(['set', 'setMany', 'increment', 'createNamespace']);

/** Like `connection.call`, but throws `NotFound` if the call needs a namespace that does not exist. */
export async function callStrictly<I extends DescMessage, O extends DescMessage>(
  connection: Connection,
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  context: CallContext,
): Promise<MessageShape<O>> {
  const fields = request as { namespace?: string; name?: string; cursor?: string };
  const namespace = fields.namespace ?? fields.name ?? 'default';
  const call = (): Promise<MessageShape<O>> => connection.call(method, request, context);
  // Later pages need no check: they are read at the first page's revision, at which the namespace existed.
  if (method.parent !== Storage || namespace === 'default' || fields.cursor) return call();

  const name = method.localName as keyof Methods;
  const isEmpty = IS_EMPTY[name] as ((response: unknown) => boolean) | undefined;
  const check = (): Promise<void> => requireNamespace(connection, namespace, method, context);
  if (name === 'createIndex' && connection.backend.abilities.indexes) await check();
  const response = await call().catch(async (error: unknown) => {
    if (isEmpty && (error instanceof NotFound || error instanceof ConditionFailed)) await check();
    throw error;
  });
  if (isEmpty?.(response)) await check();
  if (context.transactionId !== undefined && CREATES_NAMESPACE.has(name)) {
    connection.writes.namespacesOf(context.transactionId).add(namespace);
  }
  return response;
}

async function requireNamespace(
  connection: Connection,
  name: string,
  checked: DescMethodUnary,
  { transactionId, signals }: CallContext,
): Promise<void> {
  // Skip the check: `close` lets calls in progress finish, but would reject this additional one.
  if (connection.isClosed) return;
  if (transactionId !== undefined && connection.writes.namespacesOf(transactionId).has(name)) return;
  const request = { name, read: isWrite(checked) ? LINEARIZABLE : undefined };
  // Embedded stores reject `ShowNamespace` in a transaction.
  const context = connection.backend.name === 'cluster' ? { transactionId, signals } : { signals };
  await connection.call(Storage.method.showNamespace, request, context);
}
