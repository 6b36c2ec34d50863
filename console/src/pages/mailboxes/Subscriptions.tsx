// The subjects that mailboxes subscribe to.

import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count } from '../../format';
import { Mailbox, type Subscription } from '../../generated/meshstore/v1/mailbox_pb';
import { client, searchPage } from '../../shell/api';
import { hrefOf } from '../../shell/route';
import { EVERY_MS } from './Counts';

const PAGE_SIZE = 50;
const DEFAULT_MAX_PENDING = 100_000;

const SUBSCRIBER: Column<Subscription> = {
  title: 'Subscriber',
  cell: ({ mailbox }) => <a href={hrefOf(['mailboxes', mailbox])}>{mailbox}</a>,
};
const COLUMNS: Column<Subscription>[] = [
  { title: 'Subject', cell: ({ subject }) => <code>{subject}</code> },
  { title: 'Lifetime', cell: ({ lease }) => (lease > 0n ? `ends with lease ${lease}` : 'durable') },
  { title: 'Backlog limit', cell: ({ maxPending }) => count(maxPending || DEFAULT_MAX_PENDING), isNumber: true },
];

interface SubscriptionsProps {
  /** If absent, the subscriptions of all mailboxes are shown. */
  mailbox?: string;
  /** Selects the mailboxes whose names begin with it. */
  prefix?: string;
  /** Selects the subscriptions that receive this subject, or whose pattern contains it. */
  subject?: string;
}

/** In a pattern, `*` matches any one token, and a final `>` one or more. */
function receives(pattern: string, subject: string): boolean {
  const expected = pattern.split('.');
  const tokens = subject.split('.');
  const hasLength = expected.at(-1) === '>' ? tokens.length >= expected.length : tokens.length === expected.length;
  return hasLength && expected.every((token, index) => ['*', '>', tokens[index]].includes(token));
}

export function Subscriptions({ mailbox, prefix = '', subject = '' }: SubscriptionsProps): JSX.Element {
  const isFiltered = Boolean(prefix || subject);
  const matches = (each: Subscription): boolean =>
    each.mailbox.startsWith(prefix) && (each.subject.includes(subject) || receives(each.subject, subject));
  const fetcher = (
    cursor: string,
    call: { signal: AbortSignal },
  ): Promise<{ rows: Subscription[]; nextCursor: string }> =>
    searchPage({
      cursor,
      pageSize: PAGE_SIZE,
      matches: isFiltered ? matches : undefined,
      list: async (page) => {
        const { subscriptions, nextCursor } = await client(Mailbox).listSubscriptions({ mailbox, page }, call);
        return { items: subscriptions, nextCursor };
      },
    });
  return (
    <section class="stack mailbox-table">
      <h2>Subscriptions</h2>
      <Paged queryKey={[mailbox, prefix, subject]} fetcher={fetcher} everyMs={EVERY_MS}>
        {({ rows, nextCursor }) => {
          if (rows.length > 0) {
            return <Table label="Subscriptions" columns={mailbox ? COLUMNS : [SUBSCRIBER, ...COLUMNS]} rows={rows} />;
          }
          if (nextCursor) return <Empty>Nothing matches in this part of the list. “Next” looks further.</Empty>;
          return <Empty>{isFiltered ? 'No subscription matches.' : 'There are no subscriptions.'}</Empty>;
        }}
      </Paged>
    </section>
  );
}
