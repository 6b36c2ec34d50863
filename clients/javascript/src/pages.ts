// Cursor pagination: iterates over the pages of a list.

import type { Page, Results } from './types.js';

export interface PageRequest {
  limit: number;
  offset?: bigint;
  cursor?: string;
}

interface PagingOptions {
  /** The maximum number of items on one page. */
  pageLimit: number;
  /** The maximum number of items on all pages together. */
  limit?: number;
  offset?: bigint;
}

type Read<T> = (request: PageRequest) => Promise<Omit<Page<T>, 'revision'>>;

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
  return (await Array.fromAsync(pages(read, options))).flat();
}

/** Iterates over the items of all pages. Nothing runs, not even argument validation, until the first item is requested. */
export function resultsOf<T>(start: () => AsyncIterable<T[]>): Results<T> {
  async function* flatten(): AsyncGenerator<T, void> {
    for await (const page of start()) yield* page;
  }
  const items = flatten();
  return Object.assign(items, { toArray: () => Array.fromAsync(items) });
}
