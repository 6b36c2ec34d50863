// The backends of Node.js: the Rust client, and the Rust stores in memory, in a directory and in an SQLite file.

import { fromBinary, toBinary, type DescMethodUnary, type Message } from '@bufbuild/protobuf';

import { PAGE_LIMIT, type Abilities, type Backend, type CallControl } from '../backend.js';
import { fromEncodedStatus, invalid } from '../errors.js';
import { FenceSchema } from '../generated/meshstore/v1/common_pb.js';
import {
  GetMessageResponseSchema,
  ReadLargeMessageRequestSchema,
  type GetMessageResponse,
  type ReadLargeMessageRequest,
} from '../generated/meshstore/v1/mesh_pb.js';
import {
  WatchRequestSchema,
  WatchResponseSchema,
  type WatchRequest,
  type WatchResponse,
} from '../generated/meshstore/v1/watch_pb.js';
import type { ClusterOptions, Options } from '../options.js';
import { currentTrace, type Tracing } from '../trace.js';
import { addon, type NativeCallControl, type NativeStore, type Refusal } from './addon.js';

export async function openNative(options: Options): Promise<Backend> {
  const settings = options.backend === 'cluster' ? clusterSettings(options) : options;
  return new NativeBackend(options, unwrap(await addon().open(settings)));
}

function clusterSettings({ tls, tlsFiles, getToken, ...options }: ClusterOptions): object {
  if (getToken) throw invalid('getToken', 'needs the entry meshstore/browser; in Node.js give a tokenFile');
  return { ...options, ...tls, caFile: tlsFiles?.ca, certFile: tlsFiles?.cert, keyFile: tlsFiles?.key };
}

class NativeBackend implements Backend {
  readonly name: string;
  readonly abilities: Abilities;
  readonly pageLimit = PAGE_LIMIT;
  readonly #store: NativeStore;
  readonly #tracing: Tracing;

  constructor(options: Options, store: NativeStore) {
    const isCluster = options.backend === 'cluster';
    this.name = options.backend;
    this.abilities = {
      indexes: true,
      history: true,
      watch: isCluster,
      collections: true,
      mailboxes: isCluster,
      locks: isCluster,
      durable: options.backend !== 'memory',
    };
    this.#store = store;
    this.#tracing = isCluster ? { traceparent: options.traceparent, tracestate: options.tracestate } : {};
  }

  async call(method: DescMethodUnary, request: Message, control: CallControl = {}): Promise<Message> {
    const path = `/${method.parent.typeName}/${method.name}`;
    const encoded = toBinary(method.input, request);
    const { transactionId, trace } = control;
    const { traceparent, tracestate } = currentTrace(this.#tracing, trace);
    const handle = nativeControl(control);
    const response = await this.#store.call(path, encoded, transactionId, traceparent, tracestate, handle);
    return fromBinary(method.output, unwrap(response));
  }

  async readLarge(request: ReadLargeMessageRequest): Promise<GetMessageResponse> {
    const encoded = toBinary(ReadLargeMessageRequestSchema, request);
    const response = await this.#store.call('/meshstore.v1.Mesh/ReadLargeMessage', encoded);
    return fromBinary(GetMessageResponseSchema, unwrap(response));
  }

  async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    if (signal.aborted) return;
    const watcher = unwrap(this.#store.watch(toBinary(WatchRequestSchema, request)));
    signal.addEventListener('abort', () => void watcher.close());
    for (let message; (message = unwrap(await watcher.next()));) yield fromBinary(WatchResponseSchema, message);
  }

  async close(): Promise<void> {
    unwrap(await this.#store.close());
  }
}

function nativeControl({ signal, fence }: CallControl): NativeCallControl | undefined {
  if (!signal && !fence) return undefined;
  const control = new (addon().CallControl)(fence && toBinary(FenceSchema, fence));
  signal?.addEventListener('abort', () => control.abort());
  return control;
}

/** Returns a result of the native module, or throws it if it is an error. */
function unwrap<T extends object | null | undefined>(response: T | Refusal): T {
  if (!response || !('status' in response)) return response;
  throw fromEncodedStatus(response.message, response.status);
}
