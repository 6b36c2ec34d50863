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
  /** The first page is read again when this changes. Later pages keep the revision of the first. */
  reloadOn?: unknown;
  /** `restart` returns to the first page and reloads it. */
  children: (page: Page, restart: () => void) => ComponentChildren;
}

export function Paged<Page extends { nextCursor: string }>(props: PagedProps<Page>): JSX.Element {
  return <Pages key={JSON.stringify(props.queryKey)} {...props} />;
}

function Pages<Page extends { nextCursor: string }>({ fetcher, reloadOn, children }: PagedProps<Page>): JSX.Element {
  const [cursors, setCursors] = useState<string[]>([]);
  const cursor = cursors.at(-1) ?? '';
  const read = useRead((call) => fetcher(cursor, call), [cursor], { reloadOn: cursor ? undefined : reloadOn });
  const next = read.value?.nextCursor;
  const restart = (): void => {
    setCursors([]);
    read.reload();
  };
  return (
    <>
      <Loaded read={read}>{(page) => children(page, restart)}</Loaded>
      {(cursor || next) && (
        <div class="row end">
          {read.error?.code === Code.OutOfRange && <button onClick={restart}>Start again</button>}
          <button aria-disabled={!cursor} onClick={() => setCursors(cursors.slice(0, -1))}>
            Previous
          </button>
          <span class="quiet">Page {cursors.length + 1}</span>
          <button aria-disabled={!next} onClick={() => next && setCursors([...cursors, next])}>
            Next
          </button>
        </div>
      )}
    </>
  );
}
