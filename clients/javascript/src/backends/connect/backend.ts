// The cluster backend that uses `fetch` and the Connect protocol.

import { toBinary, type DescMethodUnary, type Message } from '@bufbuild/protobuf';

import { isWrite, PAGE_LIMIT, type Backend, type CallControl } from '../../backend.js';
import { DeadlineExceeded, invalid, Unavailable } from '../../errors.js';
import { Cluster, Session as Sessions } from '../../generated/meshstore/v1/cluster_pb.js';
import type { GetMessageResponse, ReadLargeMessageRequest } from '../../generated/meshstore/v1/mesh_pb.js';
import type { WatchRequest, WatchResponse } from '../../generated/meshstore/v1/watch_pb.js';
import type { ClusterOptions } from '../../options.js';
import { download } from './download.js';
import { isSessionExpired, Nodes, type Call } from './nodes.js';
import { Session } from './session.js';
import { ResumingWatch } from './watch.js';

/** How many sessions one write tries, if each turns out to have expired. */
const MAX_SESSIONS = 3;
/**
 * The largest request that a node accepts. It may close the connection on a larger one, which would look like a lost response.
 */
const MAX_REQUEST_BYTES = (4 << 20) + (64 << 10);

export class ConnectBackend implements Backend {
  readonly name = 'cluster';
  readonly abilities = {
    indexes: true,
    history: true,
    watch: true,
    collections: true,
    mailboxes: true,
    locks: true,
    durable: true,
  };
  readonly pageLimit = PAGE_LIMIT;
  readonly #nodes: Nodes;
  /**
   * Opened by the first write. There is no keep-alive timer, since browsers suspend timers; a write that finds the
   * session expired opens a new one.
   */
  #session: Promise<Session> | undefined;

  private constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Returns once a node has responded. */
  static async open(options: ClusterOptions): Promise<ConnectBackend> {
    const nodes = new Nodes(options);
    try {
      await nodes.send(Cluster.method.status, () => ({}), nodes.begin());
    } catch (error) {
      if (!(error instanceof DeadlineExceeded)) throw error;
      // A browser does not tell a page why a request has failed.
      const advice =
        "check the addresses, their certificates, and that [cors] in cluster.toml names this page's origin";
      throw new Unavailable(`unavailable: no node can be reached; ${advice} (${error.message})`, {
        cause: 'UNREACHABLE',
      });
    }
    return new ConnectBackend(nodes);
  }

  async call(method: DescMethodUnary, request: Message, control?: CallControl): Promise<Message> {
    const bytes = toBinary(method.input, request).length;
    if (bytes > MAX_REQUEST_BYTES)
      throw invalid('request', `must be at most ${MAX_REQUEST_BYTES} bytes (it has ${bytes})`);
    const call = this.#nodes.begin({ writes: isWrite(method), ...control });
    if (!call.writes) return this.#nodes.send(method, () => request, call);
    for (let sessions = 1; ; sessions += 1) {
      const opening = (this.#session ??= this.#openSession(call));
      try {
        const session = await opening;
        return await session.run((attempt) =>
          this.#nodes.send(method, () => ({ ...request, attempt: attempt() }), call),
        );
      } catch (error) {
        if (!isSessionExpired(error)) throw error;
        if (this.#session === opening) this.#session = undefined;
        // A new session could not deduplicate an earlier attempt that may have been applied.
        if (call.mayHaveApplied || sessions === MAX_SESSIONS) throw error;
      }
    }
  }

  readLarge(request: ReadLargeMessageRequest, size: number): Promise<GetMessageResponse> {
    return download(this.#nodes, request, size);
  }

  watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    return new ResumingWatch(this.#nodes, request).messages(signal);
  }

  async close(): Promise<void> {
    const session = await this.#session;
    if (!session) return;
    // A session that cannot be closed expires automatically, so the caller has nothing to do about it.
    const closing = this.#nodes.send(
      Sessions.method.closeSession,
      () => ({ session: session.id }),
      this.#nodes.begin(),
    );
    await closing.catch(() => undefined);
  }

  async #openSession({ deadlineAt }: Call): Promise<Session> {
    try {
      const call = { ...this.#nodes.begin(), deadlineAt };
      return new Session((await this.#nodes.send(Sessions.method.openSession, () => ({}), call)).session);
    } catch (error) {
      this.#session = undefined;
      throw error;
    }
  }
}
