// Cursor pagination: iterates over the pages of a list.

import type { Page } from './types.js';

export interface PageRequest {
  limit: number;
  offset?: bigint;
  cursor?: string;
}

interface PagingOptions {
  /** The most items on one page. */
  pageLimit: number;
  /** The most items on all pages together. */
  limit?: number;
  offset?: bigint;
}

type Read<T> = (request: PageRequest) => Promise<Page<T>>;

/** Yields the items of each page. A page may be shorter than its limit, so only the cursor says whether it is the last. */
export async function* pages<T>(
  read: Read<T>,
  { pageLimit, limit = Infinity, offset }: PagingOptions,
): AsyncGenerator<T[], void> {
  let left = limit;
  let start: Omit<PageRequest, 'limit'> = { offset };
  do {
    const { items, nextCursor } = await read({ limit: Math.min(left, pageLimit), ...start });
    yield items;
    left -= items.length;
    start = { cursor: nextCursor };
  } while (start.cursor && left > 0);
}

export async function allPages<T>(read: Read<T>, options: PagingOptions): Promise<T[]> {
  const all: T[][] = [];
  for await (const items of pages(read, options)) all.push(items);
  return all.flat();
}
