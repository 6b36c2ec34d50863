// What the Node.js and browser entry points export besides `open`.

export { compareStores, type CompareOptions, type StoreComparison, type Difference } from './copy/compare.js';
export { copyStore, type CopyOptions, type CopyReport, type Omission } from './copy/copy.js';
export {
  Aborted,
  AlreadyExists,
  ConditionFailed,
  Conflict,
  DeadlineExceeded,
  InvalidArgument,
  LockLost,
  MeshstoreError,
  NoLongerCovered,
  NotFound,
  OutcomeUnknown,
  PermissionDenied,
  QuotaExceeded,
  Refused,
  TransactionAborted,
  Unauthenticated,
  Unavailable,
  ViewTooOld,
} from './errors.js';
export { JsonText } from './json.js';

export type { Answer, BatchAnswer, KeyAnswer } from './answers.js';
export type { BulkOperation, BulkResult } from './bulk.js';
export type { Collection } from './collection.js';
export type * from './collections.js';
export type * from './consumer.js';
export type { CollectionInfo, Declaration, DocumentIndex, GrantOptions, Permission } from './declarations.js';
export type { DeliveryTransaction } from './delivery-transaction.js';
export type * from './documents.js';
export type { Envelope, EnvelopeOptions, HopOptions } from './envelope.js';
export type { Cause, Details, Duplicate } from './errors.js';
export type { Identity } from './identity.js';
export type { Lease } from './leases.js';
export type * from './locks.js';
export type { ForwardOptions, OutgoingMessage, Publication, PublishOptions, SendOptions, Sent } from './mail.js';
export type * from './mailbox.js';
export type { MessageFate, MessageHop, MessageTrace } from './message-trace.js';
export type { Namespace, WatchKeysOptions } from './namespace.js';
export type { Namespaces } from './namespaces.js';
export type { ClusterOptions, Config, DatabaseOptions, Options, Tls, TlsFiles } from './options.js';
export type { Reply, ReplyOptions, RequestOptions } from './request-reply.js';
export type { Handler, HandlerContext, RunOptions, Undeliverable } from './run/options.js';
export type { RunStatus } from './run/status.js';
export type { CallOptions, Storage } from './storage.js';
export type { Transactions } from './transactions.js';
export type * from './types.js';
export type { Change, Watch, WatchOptions } from './watch.js';
