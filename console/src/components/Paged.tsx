// Cursor pagination: a list that is read page by page, with buttons for the next and the previous page.

import { Code } from '@connectrpc/connect';
import type { ComponentChildren, JSX } from 'preact';
import { useState } from 'preact/hooks';

import { useRead } from '../shell/read';
import { Loaded } from './Loaded';

interface PagedProps<Page> {
  /** The list restarts at its first page when this changes. Its elements must be JSON. */
  queryKey: unknown[];
  fetcher: (cursor: string, call: { signal: AbortSignal }) => Promise<Page>;
  /** Polls the page that is shown. Without it, all pages show the revision of the first. */
  everyMs?: number;
  /** `restart` returns to the first page and reloads it. */
  children: (page: Page, restart: () => void) => ComponentChildren;
}

export function Paged<Page extends { nextCursor: string }>(props: PagedProps<Page>): JSX.Element {
  return <Pages key={JSON.stringify(props.queryKey)} {...props} />;
}

/** A page, and the cursors that lead to it from the first. */
interface Reached<Page> {
  page: Page;
  cursors: string[];
}

/** Reads a page anew, or the last one if the list has shrunk. A cursor is bound to its revision, so it takes all pages before. */
async function reach<Page extends { nextCursor: string }>(
  index: number,
  fetchPage: (cursor: string) => Promise<Page>,
): Promise<Reached<Page>> {
  const cursors: string[] = [];
  let page = await fetchPage('');
  while (cursors.length < index && page.nextCursor) {
    cursors.push(page.nextCursor);
    page = await fetchPage(page.nextCursor);
  }
  return { page, cursors };
}

function Pages<Page extends { nextCursor: string }>({ fetcher, everyMs, children }: PagedProps<Page>): JSX.Element {
  const [wanted, setWanted] = useState<string[]>([]);
  const fetchWanted = async (call: { signal: AbortSignal }): Promise<Reached<Page>> =>
    everyMs === undefined
      ? { page: await fetcher(wanted.at(-1) ?? '', call), cursors: wanted }
      : reach(wanted.length, (cursor) => fetcher(cursor, call));
  const read = useRead(fetchWanted, [wanted], { everyMs });
  const cursors = read.value?.cursors ?? wanted;
  const next = read.value?.page.nextCursor;
  const restart = (): void => {
    setWanted([]);
    read.reload();
  };
  return (
    <>
      <Loaded read={read}>{({ page }) => children(page, restart)}</Loaded>
      {(cursors.length > 0 || next) && (
        <div class="row end">
          {read.error?.code === Code.OutOfRange && <button onClick={restart}>Start again</button>}
          <button aria-disabled={cursors.length === 0} onClick={() => setWanted(cursors.slice(0, -1))}>
            Previous
          </button>
          <span class="quiet">Page {cursors.length + 1}</span>
          <button aria-disabled={!next} onClick={() => next && setWanted([...cursors, next])}>
            Next
          </button>
        </div>
      )}
    </>
  );
}
