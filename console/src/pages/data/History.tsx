// The change history of an item: who changed it, when, and to what.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import { Badge } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { shellQuote, time } from '../../format';
import { History, type PastChange } from '../../generated/meshstore/v1/history_pb';
import type { WatchChange } from '../../generated/meshstore/v1/watch_pb';
import { client } from '../../shell/api';
import { WholeContent, truncate } from './Content';
import type { Content } from './items';
import { documentItem, messageItem, stateItem, valueItem } from './sources';

const PAGE_SIZE = 10;

interface HistoryProps {
  target: string;
  itemKey: string;
}

interface ChangePage {
  /** `undefined` if no history is kept. */
  changes?: PastChange[];
  nextCursor: string;
}

export function HistoryButton(props: HistoryProps): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        History
      </button>
      {isOpen && <HistoryDialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

function HistoryDialog({ target, itemKey: key, onClose }: HistoryProps & { onClose: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  const fetcher = async (cursor: string, call: { signal: AbortSignal }): Promise<ChangePage> => {
    try {
      return await client(History).listChanges({ target, key, page: { cursor, limit: PAGE_SIZE } }, call);
    } catch (thrown) {
      if (ConnectError.from(thrown).code === Code.NotFound) return { nextCursor: '' };
      throw thrown;
    }
  };
  const title = `History of ${truncate(key)}`;
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form method="dialog">
        <div class="row apart">
          <h2>{title}</h2>
          <button type="submit">Close</button>
        </div>
      </form>
      <Paged queryKey={[target, key]} fetcher={fetcher}>
        {({ changes }) => <Changes target={target} changes={changes} />}
      </Paged>
    </dialog>
  );
}

function Changes({ target, changes }: { target: string; changes?: PastChange[] }): JSX.Element {
  if (!changes) {
    return (
      <p>
        No history is kept here. To begin one, run <code>meshstore history keep {shellQuote(target)}</code>
      </p>
    );
  }
  return (
    <div class="data-history">
      {changes.length === 0 && <p>It has not changed for as long as the history reaches.</p>}
      {changes.map(({ revision, atMs, principal, change }) => {
        const content = change && contentAfter(change);
        return (
          <article key={revision} aria-label={`Revision ${revision}`}>
            <div class="row">
              <span class="quiet">{`${time(atMs)}, revision ${revision}`}</span>
              <span>{principal || 'expired'}</span>
              {!content && <Badge>Deleted</Badge>}
            </div>
            {content && <WholeContent content={content} />}
          </article>
        );
      })}
    </div>
  );
}

function contentAfter({ change }: WatchChange): Content | undefined {
  if (change.case === 'value') return change.value.now && valueItem(change.value.now).content;
  if (change.case === 'document') return change.value.now && documentItem(change.value.now).content;
  if (change.case === 'message') return change.value.now && messageItem(change.value.now).content;
  if (change.case === 'state') return change.value.now && stateItem(change.value.now).content;
  return change.case === 'config' && change.value.now ? { kind: 'json', text: change.value.now.valueJson } : undefined;
}
