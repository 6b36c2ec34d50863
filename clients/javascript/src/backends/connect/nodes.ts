// Retries, backoff and failover over the nodes of a cluster, which a browser reaches by the Connect protocol.
//
// Followers forward writes, so the leader need not be found. Calls stay with one node until it fails, then go to the next.

import {
  getOption,
  type DescMessage,
  type DescMethod,
  type DescMethodUnary,
  type MessageInitShape,
  type MessageShape,
} from '@bufbuild/protobuf';
import { Code, ConnectError, encodeBinaryHeader, type Transport } from '@connectrpc/connect';
import { createConnectTransport } from '@connectrpc/connect-web';

import type { CallControl } from '../../backend.js';
import {
  Conflict,
  DeadlineExceeded,
  fromStatus,
  invalid,
  InvalidArgument,
  isRetryable,
  MeshstoreError,
  OutcomeUnknown,
  PermissionDenied,
  QuotaExceeded,
  Unauthenticated,
  Unavailable,
} from '../../errors.js';
import { FenceSchema } from '../../generated/meshstore/v1/common_pb.js';
import { Mailbox } from '../../generated/meshstore/v1/mailbox_pb.js';
import { call as callOptions, CallOptions_Permission as Permission } from '../../generated/meshstore/v1/options_pb.js';
import type { ClusterOptions } from '../../options.js';
import { currentTrace } from '../../trace.js';
import { backoffMs, onAbort, sleep } from '../../waiting.js';
import { Patience } from './patience.js';
import { MAX_RESERVE_MS, PROBE_INTERVAL_MS, RetryBudget } from './retry-budget.js';
import { checkCredentials, TokenSource } from './token.js';

const DEADLINE_MS = 10_000;
/**
 * The response timeout of the first attempt, so that an unresponsive node does not use up the deadline. It doubles
 * after each timeout.
 */
const FIRST_SILENCE_MS = 2_500;
/** The first response timeout for long polls, which a node holds open for up to 3 seconds. */
const FIRST_SILENCE_OF_WAITS_MS = 4_000;
/** The first response timeout for a request-reply call, which waits for the reply for up to 5 seconds. */
const FIRST_SILENCE_OF_REQUESTS_MS = 6_000;

export interface Node {
  url: string;
  transport: Transport;
  patience: Patience;
}

/** The progress of one call, over all its attempts. */
export interface Call extends CallControl {
  /** Relative to `performance.now()`. */
  deadlineAt: number;
  /** Whether the call changes data. */
  writes: boolean;
  /** Whether an attempt that got no response may have been applied. */
  mayHaveApplied: boolean;
  /** How much longer than others the call may take, because of its size. */
  transferMs?: number;
}

/** Makes one attempt. */
type Exchange<R> = (
  transport: Transport,
  options: { signal: AbortSignal; timeoutMs: number; headers: Record<string, string> },
) => Promise<R>;

export class Nodes {
  readonly #retries = new RetryBudget();
  readonly deadlineMs: number;
  readonly #all: Node[];
  readonly #options: ClusterOptions;
  #current = 0;

  constructor(options: ClusterOptions) {
    const { addresses = [], url, deadlineMs = DEADLINE_MS } = options;
    if (url !== undefined)
      throw invalid('url', "needs the entry for Node.js; give addresses, like ['https://node-1:7401']");
    this.#all = addresses.map(nodeAt);
    checkCredentials(options);
    this.#options = options;
    this.deadlineMs = deadlineMs;
  }

  get count(): number {
    return this.#all.length;
  }

  get current(): Node {
    return this.#all[this.#current] as Node;
  }

  /** Fails over to the next node, unless another call has already done so. */
  failOverFrom(node: Node): void {
    if (node === this.current) this.#current = (this.#current + 1) % this.count;
  }

  tokenSource(): TokenSource {
    return new TokenSource(this.#options);
  }

  headers({ transactionId, trace }: Partial<Call> = {}): Record<string, string> {
    const { traceparent, tracestate } = currentTrace(this.#options, trace);
    return {
      ...(transactionId && { 'meshstore-transaction': transactionId }),
      ...(traceparent && { traceparent }),
      ...(tracestate && { tracestate }),
    };
  }

  begin(kind: Omit<Call, 'deadlineAt' | 'mayHaveApplied'> = { writes: false }): Call {
    return { deadlineAt: performance.now() + this.deadlineMs + (kind.transferMs ?? 0), mayHaveApplied: false, ...kind };
  }

  /** Like `retry`, for a unary call. `request` builds the message for each attempt. */
  send<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: () => MessageInitShape<I>,
    call: Call,
  ): Promise<MessageShape<O>> {
    return this.retry(method, call, async (transport, { signal, timeoutMs, headers }) => {
      return (await transport.unary(method, signal, timeoutMs, headers, request())).message;
    });
  }

  /** Retries a call until it gets a response or its deadline expires. */
  async retry<R>(method: DescMethod, call: Call, exchange: Exchange<R>): Promise<R> {
    const headers = this.headers(call);
    const { leader, needs } = getOption(method, callOptions);
    // Nodes refuse a fence on all other calls.
    if (call.fence && leader && needs >= Permission.WRITE) {
      headers['meshstore-fence-bin'] = encodeBinaryHeader(call.fence, FenceSchema);
    }
    const token = this.tokenSource();
    const nodesWithoutCall = new Set<Node>();
    let silences = 0;
    for (let failures = 0; ; failures += 1) {
      call.signal?.throwIfAborted();
      const node = this.current;
      const silenceMs = firstSilenceMs(method) * 2 ** silences + (call.transferMs ?? 0);
      // After a timeout, an attempt gets all the remaining time if too little would be left for a longer one.
      const isLast = silences > 0 && remainingMs(call) < 2 * silenceMs;
      const attempt = new AbortController();
      const stopListening = onAbort(signalsOf(call), (reason) => attempt.abort(reason));
      try {
        const authorization = await token.header(remainingMs(call), signalsOf(call));
        const options = {
          signal: attempt.signal,
          timeoutMs: remainingMs(call),
          headers: { ...headers, ...authorization },
        };
        const response = await node.patience.watch(attempt, isLast ? Infinity : silenceMs, () =>
          exchange(node.transport, options),
        );
        this.#retries.recordSuccess();
        return response;
      } catch (thrown) {
        call.signal?.throwIfAborted();
        const error = errorAt(node, thrown);
        if (token.refreshAfter(error)) continue;
        if (!isTransient(error)) throw finalError(error, call);
        call.mayHaveApplied ||= call.writes && error.mayHaveApplied;
        if (error.details.cause === 'UNKNOWN_CALL') nodesWithoutCall.add(node);
        if (nodesWithoutCall.size === this.count && !call.mayHaveApplied) throw error;
        if (attempt.signal.aborted) silences += 1;
        if (!(error instanceof Conflict || error instanceof QuotaExceeded)) this.failOverFrom(node);
        await this.#waitForNextAttempt(error, call, failures);
        // A call with an unknown outcome is exempt, since only a retry can tell what has happened.
        if (error.details.cause === 'OVERLOADED' && !call.mayHaveApplied) await this.#waitForRetryBudget(error, call);
      } finally {
        stopListening();
      }
    }
  }

  deadlineExceeded(call: Call, waitingFor: string): DeadlineExceeded {
    const details = { waiting_for: waitingFor, may_have_applied: String(call.mayHaveApplied) };
    return new DeadlineExceeded(`deadline of ${this.deadlineMs} ms passed, waiting for ${waitingFor}`, details);
  }

  /** Throws the refusal if no retry is allowed while there is time for one. */
  async #waitForRetryBudget(refusal: MeshstoreError, call: Call): Promise<void> {
    const latestStart = call.deadlineAt - Math.min((this.deadlineMs * 2) / 3, MAX_RESERVE_MS);
    while (!this.#retries.take()) {
      if (performance.now() + PROBE_INTERVAL_MS > latestStart) throw refusal;
      await sleep(Math.random() * PROBE_INTERVAL_MS, signalsOf(call));
    }
  }

  async #waitForNextAttempt(error: MeshstoreError, call: Call, failures: number): Promise<void> {
    const leftMs = call.deadlineAt - performance.now();
    const waitMs = error instanceof QuotaExceeded ? error.retryAfterMs : backoffMs(failures);
    if (waitMs < leftMs) return sleep(waitMs, signalsOf(call));
    if (error instanceof QuotaExceeded && (!call.mayHaveApplied || waitMs === Infinity)) throw error;
    throw this.deadlineExceeded(call, `an answer; the last attempt ended with: ${error.message}`);
  }
}

/** Converts a transport error. Without error details from a node, it is unknown whether the request arrived. */
export function errorAt({ url }: Node, thrown: unknown): MeshstoreError {
  if (thrown instanceof MeshstoreError) return thrown;
  const { code, rawMessage, details } = ConnectError.from(thrown);
  const encoded = details.flatMap((detail) => ('type' in detail ? [[detail.type, detail.value] as const] : []));
  if (encoded.length > 0) {
    const error = fromStatus(rawMessage, encoded);
    if (error.details.cause !== 'UNKNOWN_CALL') return error;
    const advice = 'upgrade the nodes before the clients';
    return new Unavailable(`unavailable: ${url} does not know this call; ${advice}`, error.details);
  }
  const message = `${url}: ${rawMessage}`;
  // Size limits and proxies refuse a request before it reaches a handler.
  if (code === Code.InvalidArgument || code === Code.OutOfRange) return invalid('request', message);
  if (code === Code.Unauthenticated) return new Unauthenticated(message);
  if (code === Code.PermissionDenied) return new PermissionDenied(message);
  return new OutcomeUnknown(message);
}

/** Whether the same request may succeed later, or at another node. */
export function isTransient(error: MeshstoreError): boolean {
  return isRetryable(error) && !isSessionExpired(error);
}

export function isSessionExpired(error: unknown): boolean {
  return error instanceof MeshstoreError && error.details['reason'] === 'SESSION_EXPIRED';
}

function firstSilenceMs(method: DescMethod): number {
  if (method === Mailbox.method.request) return FIRST_SILENCE_OF_REQUESTS_MS;
  return getOption(method, callOptions).waits ? FIRST_SILENCE_OF_WAITS_MS : FIRST_SILENCE_MS;
}

function remainingMs({ deadlineAt }: Call): number {
  return Math.max(1, Math.ceil(deadlineAt - performance.now()));
}

function signalsOf({ signal }: Call): AbortSignal[] {
  return signal ? [signal] : [];
}

/** These errors are raised before deduplication, so they do not tell whether an earlier attempt was applied. */
function finalError(error: MeshstoreError, call: Call): MeshstoreError {
  const early = [Unauthenticated, PermissionDenied, InvalidArgument].some((kind) => error instanceof kind);
  if (!early || !call.mayHaveApplied) return error;
  return new OutcomeUnknown(
    `the response to an earlier attempt was lost, and a later one was refused: ${error.message}`,
  );
}

function nodeAt(address: string, index: number): Node {
  const url = address.includes('://') ? address : `http://${address}`;
  if (!/^https?:\/\//.test(url) || !URL.canParse(url)) {
    throw invalid(`addresses[${index}]`, 'must be host:port, or begin with http:// or https://');
  }
  return { url, transport: createConnectTransport({ baseUrl: url, useBinaryFormat: true }), patience: new Patience() };
}
