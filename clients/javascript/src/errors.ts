// Error classes, one for each way that a caller can recover. They are the same on every backend.

import { fromBinary } from '@bufbuild/protobuf';

import {
  BadRequestSchema,
  ErrorInfoSchema,
  ResourceInfoSchema,
  StatusSchema,
} from './generated/google/rpc/details_pb.js';

const CAUSES = [
  'NO_LEADER',
  'NOT_LEADER',
  'NO_QUORUM',
  'STOPPING',
  'STARTING',
  'UNKNOWN_CALL',
  'UNREACHABLE',
  'OVERLOADED',
  'DISK_FULL',
  'QUOTA',
  'MAILBOX_FULL',
  'LOCK_HELD',
] as const;

/** Narrows down an `Unavailable`, a `QuotaExceeded` or a `DeadlineExceeded`. */
export type Cause = (typeof CAUSES)[number];

/** Machine-readable error details: `cause`, `field`, `rule`, `kind`, `name`, `retry_after_ms` and others. */
export type Details = Readonly<Record<string, string> & { cause?: Cause }>;

/** The uniqueness violation that an insert or an update caused. */
export interface Duplicate {
  /** `service.collection`. */
  collection: string;
  /** The fields of the unique index, or `_id`. */
  fields: string[];
  /** The value of each field. Absent if the values are very long. */
  values?: unknown[];
}

const BRAND = Symbol.for('meshstore.MeshstoreError');

/** The base class of all errors of this package. */
export class MeshstoreError extends Error {
  readonly details: Details;

  constructor(message: string, details: Details = {}) {
    super(message);
    this.details = details;
    // Make `message` enumerable, so that `JSON.stringify` includes it.
    Object.defineProperty(this, 'message', { enumerable: true });
  }

  /** Whether the write may have been applied although the call failed. */
  get mayHaveApplied(): boolean {
    return false;
  }

  /** @internal */
  get [BRAND](): true {
    return true;
  }

  /**
   * @internal
   * An application may load several copies of this package that share a store: one imported and one required, or one
   * per bundle. So `instanceof` also accepts errors from another copy.
   */
  static override [Symbol.hasInstance](value: unknown): boolean {
    if (Function.prototype[Symbol.hasInstance].call(this, value)) return true;
    if (typeof value !== 'object' || value === null || !(BRAND in value)) return false;
    return this === MeshstoreError || NAMES.get(this) === (value as MeshstoreError).name;
  }
}

/** An argument is invalid, so retrying does not help. `details.field` names the argument. */
export class InvalidArgument extends MeshstoreError {
  override readonly name = 'InvalidArgument';
}

/** The value, namespace, document or collection does not exist. `details.kind` says which. */
export class NotFound extends MeshstoreError {
  override readonly name = 'NotFound';
}

/** The key, the name, or a unique value already exists. */
export class AlreadyExists extends MeshstoreError {
  override readonly name = 'AlreadyExists';
  /** Only for documents. */
  declare readonly duplicate?: Duplicate;

  constructor(message: string, details: Details = {}) {
    super(message, details);
    const { collection, fields, values } = details;
    if (collection && fields) {
      this.duplicate = { collection, fields: JSON.parse(fields), ...(values && { values: JSON.parse(values) }) };
    }
  }
}

/** The write's precondition does not hold. Read the data again before deciding whether to retry. */
export class ConditionFailed extends MeshstoreError {
  override readonly name = 'ConditionFailed';
}

/** The stored data or the backend does not allow the call. */
export class Refused extends MeshstoreError {
  override readonly name = 'Refused';
}

/** Data that the call depends on was modified concurrently. Retry the call. */
export class Conflict extends MeshstoreError {
  override readonly name = 'Conflict';
}

/** The transaction has ended without writing anything. Begin a new one. */
export class TransactionAborted extends MeshstoreError {
  override readonly name = 'TransactionAborted';
}

/** The token or certificate is missing, wrong or expired. */
export class Unauthenticated extends MeshstoreError {
  override readonly name = 'Unauthenticated';
}

/** The caller lacks a permission, which the message names. */
export class PermissionDenied extends MeshstoreError {
  override readonly name = 'PermissionDenied';
}

/** The cursor's revision is no longer retained. Restart the listing. */
export class ViewTooOld extends MeshstoreError {
  override readonly name = 'ViewTooOld';
}

/** The changes that a watch needs are no longer kept. Watch again with `current`. */
export class NoLongerCovered extends MeshstoreError {
  override readonly name = 'NoLongerCovered';
}

/** The store cannot be opened or reached, or is closed. Nothing was written. */
export class Unavailable extends MeshstoreError {
  override readonly name = 'Unavailable';
}

/** A quota, a namespace, a queue or a disk is full. */
export class QuotaExceeded extends MeshstoreError {
  override readonly name = 'QuotaExceeded';

  /** The retry delay in milliseconds; `Infinity` if space must be freed first. */
  get retryAfterMs(): number {
    const afterMs = Number(this.details['retry_after_ms']);
    return afterMs < LONGEST_DEADLINE_MS ? afterMs : Infinity;
  }
}

/** The deadline has passed. `mayHaveApplied` reports whether the outcome of a write is unknown. */
export class DeadlineExceeded extends MeshstoreError {
  override readonly name = 'DeadlineExceeded';

  override get mayHaveApplied(): boolean {
    return this.details['may_have_applied'] !== 'false';
  }
}

/** The response was lost or cannot be read. Read the data to learn whether the write was applied. */
export class OutcomeUnknown extends MeshstoreError {
  override readonly name = 'OutcomeUnknown';

  override get mayHaveApplied(): boolean {
    return true;
  }
}

/** The lock or the lease is no longer yours. Stop the work that it protected. */
export class LockLost extends MeshstoreError {
  override readonly name = 'LockLost';
}

/** The error in a `{ success }` result whose signal was aborted. `cause` is the signal's reason, which the other calls throw. */
export class Aborted extends MeshstoreError {
  override readonly name = 'Aborted';

  override get mayHaveApplied(): boolean {
    return this.details['may_have_applied'] !== 'false';
  }
}

export const LONGEST_DEADLINE_MS = 300_000;

/** The error class for each `ErrorInfo.reason`. All other reasons become `OutcomeUnknown`. */
const CLASSES = new Map<string, typeof MeshstoreError>([
  ['INVALID_ARGUMENT', InvalidArgument],
  ['NOT_FOUND', NotFound],
  ['ALREADY_EXISTS', AlreadyExists],
  ['CONDITION_FAILED', ConditionFailed],
  ['REFUSED', Refused],
  ['CONFLICT', Conflict],
  ['TRANSACTION_ABORTED', TransactionAborted],
  ['UNAUTHENTICATED', Unauthenticated],
  ['PERMISSION_DENIED', PermissionDenied],
  ['VIEW_TOO_OLD', ViewTooOld],
  ['NO_LONGER_COVERED', NoLongerCovered],
  ['NOT_APPLIED', Unavailable],
  ['TOO_STALE', Unavailable],
  ['TOO_BUSY', QuotaExceeded],
  ['DEADLINE_EXCEEDED', DeadlineExceeded],
  ['FENCED', LockLost],
]);

/** A minifier renames the classes, so their names are taken from instances. */
const NAMES = new Map([...CLASSES.values(), OutcomeUnknown, Aborted].map((Class) => [Class, new Class('').name]));

/** Builds the error that a store sent, from its message and its encoded details, given as (type name, bytes). */
export function fromStatus(message: string, encoded: Iterable<readonly [string, Uint8Array]>): MeshstoreError {
  const details: Record<string, string> = {};
  for (const [type, bytes] of encoded) {
    if (type.endsWith(ErrorInfoSchema.typeName)) {
      const { reason, metadata } = fromBinary(ErrorInfoSchema, bytes);
      const { cause, ...others } = metadata;
      Object.assign(details, others, { reason }, CAUSES.some((known) => known === cause) && { cause });
    } else if (type.endsWith(BadRequestSchema.typeName)) {
      const [violation] = fromBinary(BadRequestSchema, bytes).fieldViolations;
      Object.assign(details, violation && { field: violation.field, rule: violation.description });
    } else if (type.endsWith(ResourceInfoSchema.typeName)) {
      const { resourceType, resourceName } = fromBinary(ResourceInfoSchema, bytes);
      Object.assign(details, { kind: resourceType, name: resourceName });
    }
  }
  return new (CLASSES.get(details['reason'] ?? '') ?? OutcomeUnknown)(message, details);
}

/** Like `fromStatus`, from an encoded `google.rpc.Status`. */
export function fromEncodedStatus(message: string, status: Uint8Array): MeshstoreError {
  const details = fromBinary(StatusSchema, status).details.map(({ typeUrl, value }) => [typeUrl, value] as const);
  return fromStatus(message, details);
}

/** Whether a race with another writer has caused this error, so that the same work may succeed at once. */
export function isConflict(error: unknown): boolean {
  return error instanceof TransactionAborted || error instanceof Conflict;
}

/** The error for an invalid argument. It never shows the value, which may be a secret. */
export function invalid(field: string, rule: string): InvalidArgument {
  return new InvalidArgument(`invalid ${field}: ${rule}`, { field, rule });
}

export function notFound(kind: string, name: string): NotFound {
  return new NotFound(`${kind} not found: ${name}`, { kind, name });
}

export function refused(text: string): Refused {
  return new Refused(`refused: ${text}`, { text });
}

/** Whether an outage or overload of the store can cause this error, so that the same call may succeed later. */
export function isRetryable(error: unknown): boolean {
  return [Unavailable, OutcomeUnknown, DeadlineExceeded, Conflict, QuotaExceeded].some((kind) => error instanceof kind);
}

/** Whether a resource stays exhausted until an operator frees it, such as a full disk. */
export function isFull(error: unknown): boolean {
  return error instanceof QuotaExceeded && error.retryAfterMs === Infinity;
}

/** Returns an error of the same class with added context. Errors from outside this package are returned unchanged. */
export function withContext(error: unknown, context: string, details: Details): unknown {
  if (!(error instanceof MeshstoreError)) return error;
  return new (error.constructor as typeof MeshstoreError)(`${error.message}; ${context}`, {
    ...error.details,
    ...details,
  });
}

/** Unwraps a field that every response must have. Throws `OutcomeUnknown` if it is missing. */
export function expected<T>(field: T | undefined): T {
  if (field === undefined) throw new OutcomeUnknown('unexpected response: a required field is missing');
  return field;
}

/** The result of a read, or `undefined` on `NotFound`. With `kind`, other kinds of `NotFound` are rethrown. */
export async function unlessMissing<T>(reading: Promise<T>, kind?: string): Promise<T | undefined> {
  try {
    return await reading;
  } catch (error) {
    if (error instanceof NotFound && (kind === undefined || error.details['kind'] === kind)) return undefined;
    throw error;
  }
}
