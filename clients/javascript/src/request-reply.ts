// Request-reply: messages whose sender waits for the reply.
//
// All calls for a request carry its id, so it is sent only once. Each call tells the node the remaining time, but a
// backend retries a call unchanged, so after an outage the node's timeout may start too late. Therefore, when the
// caller's timeout expires, a final call with no time left either withdraws the request or finds its reply.

import { ENVELOPE, type EnvelopeOptions } from './envelope.js';
import { DeadlineExceeded, isFull, isRetryable, MeshstoreError, OutcomeUnknown, refused } from './errors.js';
import {
  Mailbox as Service,
  RequestReplyResponse_State as State,
  type RequestReplyResponse,
} from './generated/meshstore/v1/mailbox_pb.js';
import { between, text } from './input.js';
import type { Mail } from './mail.js';
import type { Scope } from './scope.js';
import type { Abortable } from './types.js';
import { backoffMs, sleep } from './waiting.js';

const { method } = Service;

/** The reply header that carries the handler's error. */
export const ERROR_HEADER = 'meshstore-error';

const REPLY_ADDRESS = /^_reply\/[\da-f]{32}$/;
const DEFAULT_TIMEOUT_MS = 10_000;
/** How long after its timeout a request waits for the store to confirm that it was withdrawn. */
const WITHDRAWAL_MS = 1_000;

export interface RequestOptions extends Abortable, Pick<EnvelopeOptions, 'headers' | 'correlationId' | 'orderingKey'> {
  /** As for `send`, but a duplicate throws `AlreadyExists`, since no reply would come. */
  dedupKey?: string;
  /** How long to wait for the reply, up to 300,000. Default: 10,000. */
  timeoutMs?: number;
}

export interface ReplyOptions extends Abortable {
  /** Up to 64 headers, 8 KiB in total. */
  headers?: Readonly<Record<string, string>>;
}

/** The reply to a request. */
export interface Reply {
  from: string;
  content: Uint8Array;
  headers: Record<string, string>;
}

interface Request {
  from: string;
  to: string;
  content: Uint8Array;
  envelope?: Mail['envelope'];
  dedupKey?: string;
}

export const REQUEST = {
  timeoutMs: between(1, 300_000),
  headers: ENVELOPE.headers,
  correlationId: ENVELOPE.correlationId,
  orderingKey: ENVELOPE.orderingKey,
  dedupKey: text,
};

/** Whether this is a reply address, of the kind at which `sendRequest` waits. */
export function isReplyAddress(address: string): boolean {
  return REPLY_ADDRESS.test(address);
}

export async function sendRequest(request: Request, scope: Scope, timeoutMs = DEFAULT_TIMEOUT_MS): Promise<Reply> {
  scope.connection.checkOpen();
  const identified = { ...request, requestId: crypto.getRandomValues(new Uint8Array(16)) };
  const expiresAt = performance.now() + timeoutMs;
  let isSent = false;
  const call = async (within: Scope): Promise<RequestReplyResponse> => {
    const leftMs = Math.max(1, Math.floor(expiresAt - performance.now()));
    const response = await within.call(method.request, { ...identified, timeoutMs: BigInt(leftMs) });
    isSent = true;
    return response;
  };
  let response: RequestReplyResponse | undefined;
  try {
    response = (await awaitOutcome(call, scope, timeoutMs)) ?? (await awaitOutcome(call, scope, WITHDRAWAL_MS));
  } catch (error) {
    if (!isSent || !(error instanceof MeshstoreError) || error.mayHaveApplied) throw error;
    throw new OutcomeUnknown(`outcome unknown: the request was sent, but its reply cannot be read: ${error.message}`);
  }
  if (response?.state !== State.REPLIED) {
    const effects = response?.hadEffects ? '; a handler has committed changes for the request' : '';
    const doubt = response ? effects : '; the store did not respond';
    const waitingFor = `the reply of ${request.to}${doubt}`;
    const details = { deadline_ms: String(timeoutMs), waiting_for: waitingFor, may_have_applied: String(doubt !== '') };
    throw new DeadlineExceeded(`deadline of ${timeoutMs} ms passed, waiting for ${waitingFor}`, details);
  }
  const { from, content, headers, hadEffects } = response;
  if (ERROR_HEADER in headers && hadEffects) {
    const failure = `the handler of ${from} failed after another had committed changes: ${headers[ERROR_HEADER]}`;
    throw new OutcomeUnknown(`outcome unknown: ${failure}`);
  }
  if (ERROR_HEADER in headers) throw refused(`the handler of ${from} failed: ${headers[ERROR_HEADER]}`);
  return { from, content: new Uint8Array(content), headers: { ...headers } };
}

/** Repeats the call until the request is no longer pending; `undefined` if that takes longer than `limitMs`. */
async function awaitOutcome(
  call: (scope: Scope) => Promise<RequestReplyResponse>,
  scope: Scope,
  limitMs: number,
): Promise<RequestReplyResponse | undefined> {
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), limitMs);
  const limited = scope.with({ signals: [...scope.signals, limit.signal, scope.connection.closing] });
  try {
    for (let failures = 0; ;) {
      try {
        const response = await call(limited);
        if (response.state !== State.PENDING) return response;
      } catch (error) {
        if (!isRetryable(error) || isFull(error)) throw error;
        await sleep(backoffMs(failures++), limited.signals);
      }
    }
  } catch (error) {
    if (limit.signal.aborted && error === limit.signal.reason) return undefined;
    if (scope.connection.isClosed) throw closedWhileWaiting();
    throw error;
  } finally {
    clearTimeout(timer);
  }
}

/** `Unavailable`, the usual error of a closed store, would claim that nothing was sent. */
function closedWhileWaiting(): OutcomeUnknown {
  return new OutcomeUnknown('outcome unknown: the store was closed before the reply came; the request may be handled');
}
