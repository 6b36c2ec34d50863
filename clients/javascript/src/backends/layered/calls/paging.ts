// Pagination of lists. Cursors are self-contained, so any process can serve the next page.

import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';

import { PAGE_LIMIT } from '../../../backend.js';
import { invalid } from '../../../errors.js';
import { revisionOf, type Head } from '../database.js';
import type { Workspace } from '../records/snapshot.js';
import type { Bounds } from './handlers.js';

const DEFAULT_LIMIT = 100;
const PAGE_BYTES = 3.5 * 2 ** 20;

export interface Cursor {
  /** The snapshot and the time at which all pages are read. */
  head: Head;
  nowMs: bigint;
  /** The checksum of `List.subject`, which ties the cursor to its list. */
  subject: string;
  /** The key with which the next page begins. */
  from: string;
}

export interface PageRequest {
  limit?: number;
  offset?: bigint;
  cursor?: string;
}

export interface List<T> {
  /** What is listed, such as a namespace and a pattern. */
  subject: unknown[];
  /** The items, beginning with the one that has this key. */
  items(from: string | undefined): AsyncIterable<T> | Iterable<T>;
  keyOf(item: T): string;
  bytesOf?(item: T): number;
}

interface Page<T> {
  items: T[];
  nextCursor: string;
  header: { revision: bigint };
}

export async function pageOf<T>(workspace: Workspace, list: List<T>, request: PageRequest & Bounds): Promise<Page<T>> {
  const { snapshot, nowMs } = workspace;
  const { limit = DEFAULT_LIMIT, offset = 0n, isBounded } = request;
  const subject = checksum(JSON.stringify(list.subject));
  const cursor = request.cursor ? parseCursor(request.cursor) : undefined;
  if (isBounded && limit > PAGE_LIMIT) throw invalid('limit', `must be at most ${PAGE_LIMIT}`);
  if (cursor && offset > 0n) throw invalid('offset', 'must be 0 with a cursor');
  if (cursor && cursor.subject !== subject) throw invalid('cursor', 'belongs to another list');

  const page: Page<T> = { items: [], nextCursor: '', header: { revision: snapshot.revision } };
  if (limit === 0) return page;
  let skipped = 0;
  let bytes = 0;
  for await (const item of list.items(cursor?.from)) {
    if (skipped < offset) {
      skipped += 1;
      continue;
    }
    bytes += list.bytesOf?.(item) ?? 0;
    if (page.items.length === limit || (isBounded && bytes > PAGE_BYTES)) {
      return { ...page, nextCursor: formatCursor({ head: snapshot.head, nowMs, subject, from: list.keyOf(item) }) };
    }
    page.items.push(item);
  }
  return page;
}

export function parseCursor(cursor: string): Cursor {
  try {
    const text = new TextDecoder().decode(base64Decode(cursor));
    const [, head = '', nowMs = '', subject = '', from = ''] = /^(\S+) (\d{1,15}) (\w+) (.+)$/s.exec(text) ?? [];
    revisionOf(head);
    return { head, nowMs: BigInt(nowMs), subject, from };
  } catch {
    throw invalid('cursor', 'must be the nextCursor of the previous page');
  }
}

function formatCursor({ head, nowMs, subject, from }: Cursor): string {
  return base64Encode(new TextEncoder().encode(`${head} ${nowMs} ${subject} ${from}`), 'url');
}

/** FNV-1a. It only has to detect a cursor that is accidentally used with another list. */
function checksum(text: string): string {
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash >>> 0).toString(16);
}
