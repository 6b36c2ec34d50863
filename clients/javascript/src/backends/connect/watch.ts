// A watch that resumes at another node when its own stops, falls silent or is partitioned from the others.
//
// It resumes after the last fully delivered revision. The parts of a transaction or of the initial snapshot are buffered until
// the last one arrives, so there are no gaps or duplicates.

import { createClient } from '@connectrpc/connect';

import { NoLongerCovered, QuotaExceeded, Unavailable, ViewTooOld, type MeshstoreError } from '../../errors.js';
import { Watch, type WatchRequest, type WatchResponse } from '../../generated/meshstore/v1/watch_pb.js';
import { backoffMs, sleep } from '../../waiting.js';
import { errorAt, isTransient, type Node, type Nodes } from './nodes.js';
import type { TokenSource } from './token.js';

/** How often the node is asked to report its progress. */
const PROGRESS_MS = 1_000;
/** The watch fails over if a node sends nothing for this long, or its data is this stale. */
const IDLE_TIMEOUT_MS = 5_000;
const MAX_IDLE_TIMEOUT_MS = 300_000;

export class ResumingWatch {
  readonly #nodes: Nodes;
  readonly #request: WatchRequest;
  readonly #token: TokenSource;
  #started = false;
  /** The number of failures since the last message. */
  #failures = 0;
  /** The nodes that no longer have the changes which this watch needs. */
  readonly #compactedNodes = new Set<Node>();
  #firstCompactedAt = 0;
  /** Doubles after each timeout, since a large message may need longer on a slow link. A progress message resets it. */
  #idleTimeoutMs = IDLE_TIMEOUT_MS;

  constructor(nodes: Nodes, request: WatchRequest) {
    this.#nodes = nodes;
    this.#token = nodes.tokenSource();
    this.#request = { ...request, progressMs: BigInt(PROGRESS_MS) };
  }

  /**
   * The call deadline applies only to starting the watch. After that, the watch waits indefinitely for an unreachable cluster.
   */
  async *messages(signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    const start = this.#nodes.begin();
    while (!signal.aborted) {
      const node = this.#nodes.current;
      try {
        yield* this.#completeRevisions(this.#stream(node, signal));
      } catch (thrown) {
        if (signal.aborted) return;
        const error = errorAt(node, thrown);
        if (!this.#canResumeAfter(error, node)) throw error;
        if (!this.#started && performance.now() > start.deadlineAt) {
          throw error instanceof QuotaExceeded
            ? error
            : this.#nodes.deadlineExceeded(start, `a watch; ${error.message}`);
        }
      }
      this.#nodes.failOverFrom(node);
      await sleep(backoffMs(this.#failures++));
    }
  }

  #canResumeAfter(error: MeshstoreError, node: Node): boolean {
    if (error instanceof NoLongerCovered) {
      if (this.#compactedNodes.size === 0) this.#firstCompactedAt = performance.now();
      this.#compactedNodes.add(node);
      // Unresponsive nodes may still have the changes, so wait for them for up to the call deadline.
      return (
        this.#compactedNodes.size < this.#nodes.count &&
        performance.now() - this.#firstCompactedAt < this.#nodes.deadlineMs
      );
    }
    return isTransient(error) || error instanceof ViewTooOld || this.#token.refreshAfter(error);
  }

  /** Delivers complete revisions, and records where to resume. */
  async *#completeRevisions(stream: AsyncIterable<WatchResponse>): AsyncGenerator<WatchResponse, void> {
    const parts: WatchResponse[] = [];
    for await (const message of stream) {
      this.#token.markAccepted();
      const { told } = message;
      if (told.case === 'started') {
        if (this.#request.start.case === undefined) this.#continueAfter(told.value.revision);
        if (!this.#started) yield message;
        this.#started = true;
        continue;
      }
      this.#failures = 0;
      this.#compactedNodes.clear();
      if (told.case === 'progress' && told.value.ageMs > IDLE_TIMEOUT_MS) throw new Unavailable('the node is cut off');
      if (told.case === undefined || (told.case === 'progress' && parts.length > 0)) continue;
      parts.push(message);
      if ((told.case === 'content' && !told.value.last) || (told.case === 'changes' && told.value.more)) continue;
      this.#continueAfter(told.value.revision);
      yield* parts.splice(0);
    }
  }

  #continueAfter(revision: bigint): void {
    const { start } = this.#request;
    if (start.case === 'afterRevision' && start.value > revision) return;
    this.#request.start = { case: 'afterRevision', value: revision };
  }

  /**
   * Streams the messages of one node. The idle timer runs only while a message is awaited, so a slow reader is not
   * mistaken for an unresponsive node.
   */
  async *#stream(node: Node, signal: AbortSignal): AsyncGenerator<WatchResponse, void> {
    const authorization = await this.#token.header(this.#nodes.deadlineMs, [signal]);
    signal.throwIfAborted();
    const stream = new AbortController();
    const end = (): void => stream.abort();
    signal.addEventListener('abort', end, { signal: stream.signal });
    const giveUp = (): void => {
      this.#idleTimeoutMs = Math.min(2 * this.#idleTimeoutMs, MAX_IDLE_TIMEOUT_MS);
      end();
    };
    let timer = setTimeout(giveUp, this.#idleTimeoutMs);
    try {
      const options = { signal: stream.signal, headers: { ...this.#nodes.headers(), ...authorization } };
      for await (const message of createClient(Watch, node.transport).watch(this.#request, options)) {
        clearTimeout(timer);
        if (message.told.case === 'progress') this.#idleTimeoutMs = IDLE_TIMEOUT_MS;
        yield message;
        timer = setTimeout(giveUp, this.#idleTimeoutMs);
      }
    } finally {
      clearTimeout(timer);
      end();
    }
  }
}
