// Calls of the node's API, by the Connect protocol and in JSON.

import type { DescService } from '@bufbuild/protobuf';
import { Code, ConnectError, createClient, type Client } from '@connectrpc/connect';
import { createConnectTransport } from '@connectrpc/connect-web';

import { currentNode, fetchNode, post, type ConsoleNode } from './nodes';

/**
 * A restarted node has a new CSRF token, and rejects the old one before it processes the call. So such a call is
 * retried with the new token.
 */
export async function postWithFreshToken(node: ConsoleNode, path: string, request: RequestInit): Promise<Response> {
  const response = await post(node, path, request);
  if (response.status !== 403) return response;
  const now = await fetchNode(node.url).catch(() => node);
  return now.requestToken === node.requestToken ? response : post(now, path, request);
}

/** A POST to `node`, or else to the node that is current at the time. Throws `Unavailable` if there is no response. */
export async function postToNode(path: string, request: RequestInit, node?: ConsoleNode): Promise<Response> {
  const target = node ?? currentNode.value;
  if (!target) throw new ConnectError('no node has responded yet', Code.Unavailable);
  return postWithFreshToken(target, path, request).catch((error: unknown) => {
    if (request.signal?.aborted) throw error;
    const reason = target.alternative ? 'no node accepts this page' : `node ${target.nodeId} does not respond`;
    throw new ConnectError(reason, Code.Unavailable);
  });
}

/** A client of a service. Its calls go to `node`, or else to the current node. No call is applied twice. */
export function client<S extends DescService>(service: S, node?: ConsoleNode): Client<S> {
  const send = (path: RequestInfo | URL, request: RequestInit = {}): Promise<Response> =>
    postToNode(String(path), request, node);
  return createClient(service, createConnectTransport({ baseUrl: '', fetch: send }));
}

/** Whether the call may succeed if it is sent again. If it was a write, it may have been applied. */
export function isTransient(error: ConnectError): boolean {
  return [Code.Unavailable, Code.DeadlineExceeded, Code.Unknown].includes(error.code);
}

/** All items of a list, page by page. */
export async function allPages<T>(page: (cursor: string) => Promise<{ items: T[]; nextCursor: string }>): Promise<T[]> {
  const pages: T[][] = [];
  let cursor = '';
  do {
    const { items, nextCursor } = await page(cursor);
    pages.push(items);
    cursor = nextCursor;
  } while (cursor);
  return pages.flat();
}

/** After this many calls without a full page, the user decides whether a search goes on. */
const MAX_SEARCH_CALLS = 20;
const SEARCH_BATCH = 500;

interface Search<T> {
  cursor: string;
  pageSize: number;
  /** A filter that the node cannot apply. */
  matches: ((item: T) => boolean) | undefined;
  list: (page: { cursor: string; limit: number }) => Promise<{ items: T[]; nextCursor: string }>;
}

/** The next matches in a list. There may be more than `pageSize`, since the cursor is past them, or none before the end. */
export async function searchPage<T>(search: Search<T>): Promise<{ rows: T[]; nextCursor: string }> {
  const { pageSize, matches, list } = search;
  const rows: T[] = [];
  let { cursor } = search;
  for (let calls = 0; calls < MAX_SEARCH_CALLS && rows.length < pageSize; calls += 1) {
    const { items, nextCursor } = await list({ cursor, limit: matches ? SEARCH_BATCH : pageSize - rows.length });
    rows.push(...(matches ? items.filter(matches) : items));
    cursor = nextCursor;
    if (!cursor) break;
  }
  return { rows, nextCursor: cursor };
}
