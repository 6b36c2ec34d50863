// The mailboxes that have messages, discards or activity. A mailbox that is consumed as fast as it fills has only activity.

import { create } from '@bufbuild/protobuf';
import type { JSX } from 'preact';

import { Badge, Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count } from '../../format';
import { Mailbox, MailboxStatusSchema, type MailboxStatus } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { hrefOf } from '../../shell/route';
import { ACTIVITY_TITLES, ActivityFailure, activityFiguresOf, useActivity, type Activity } from './Activity';
import { EVERY_MS, ageOf } from './Counts';

const PAGE_SIZE = 100;

const COLUMNS: Column<MailboxStatus>[] = [
  { title: 'Mailbox', cell: ({ mailbox }) => <a href={hrefOf(['mailboxes', mailbox])}>{mailbox}</a> },
  { title: 'Depth', cell: ({ depth }) => count(depth), isNumber: true },
  { title: 'Ready', cell: ({ ready }) => count(ready), isNumber: true },
  { title: 'Claimed', cell: ({ claimed }) => count(claimed), isNumber: true },
  { title: 'Delayed', cell: ({ delayed }) => count(delayed), isNumber: true },
  { title: 'Blocked', cell: ({ blocked }) => count(blocked), isNumber: true },
  {
    title: 'Dead letters',
    cell: ({ deadLetters }) => (deadLetters > 0n ? <Badge tone="warning">{count(deadLetters)}</Badge> : '0'),
    isNumber: true,
  },
  {
    title: 'Discarded',
    cell: ({ discarded }) => count(discarded ? discarded.dropped + discarded.expired + discarded.missed : 0),
    isNumber: true,
  },
  { title: 'Oldest', cell: ageOf, isNumber: true },
];

/** Where a page begins. The node's cursor is opaque, so the last name on the previous page is stored alongside it. */
interface PageStart {
  cursor: string;
  after: string;
}

/** The mailboxes with messages in a range of names. */
interface Page {
  mailboxes: MailboxStatus[];
  after: string;
  /** The last name of the range; absent on the last page. */
  until?: string;
  /** A `PageStart` in JSON. */
  nextCursor: string;
}

async function fetchPage(prefix: string, start: string, call: { signal: AbortSignal }): Promise<Page> {
  const { cursor, after }: PageStart = start ? JSON.parse(start) : { cursor: '', after: '' };
  const { mailboxes, nextCursor } = await client(Mailbox).list(
    { prefix, page: { cursor, limit: PAGE_SIZE }, withDiscards: true },
    call,
  );
  if (!nextCursor) return { mailboxes, after, nextCursor };
  const until = mailboxes.at(-1)?.mailbox ?? after;
  const next: PageStart = { cursor: nextCursor, after: until };
  return { mailboxes, after, until, nextCursor: JSON.stringify(next) };
}

/** Adds the empty mailboxes in the page's range that have activity. */
function rowsOf({ mailboxes, after, until }: Page, activity: Activity | undefined): MailboxStatus[] {
  const listed = new Set(mailboxes.map(({ mailbox }) => mailbox));
  const empty = [...(activity?.keys() ?? [])]
    .filter((name) => !listed.has(name) && name > after && (until === undefined || name < until))
    .map((mailbox) => create(MailboxStatusSchema, { mailbox }));
  return [...mailboxes, ...empty].toSorted((one, other) => (one.mailbox < other.mailbox ? -1 : 1));
}

export function MailboxList({ prefix }: { prefix: string }): JSX.Element {
  const activity = useActivity(prefix);
  const activityColumns = ACTIVITY_TITLES.map((title): Column<MailboxStatus> => ({
    title,
    cell: ({ mailbox }) => activityFiguresOf(mailbox, activity.value)[title],
    isNumber: true,
  }));
  return (
    <Paged queryKey={[prefix]} fetcher={(start, call) => fetchPage(prefix, start, call)} everyMs={EVERY_MS}>
      {(page) => {
        const rows = rowsOf(page, activity.value);
        return (
          <>
            {rows.length > 0 ? (
              <div class="mailbox-table">
                <Table
                  label="Mailboxes"
                  columns={[...COLUMNS, ...activityColumns]}
                  rows={rows}
                  rowKey={({ mailbox }) => mailbox}
                />
              </div>
            ) : (
              <Empty>No mailbox {prefix && `whose name begins with “${prefix}” `}has messages.</Empty>
            )}
            <ActivityFailure read={activity} />
          </>
        );
      }}
    </Paged>
  );
}
