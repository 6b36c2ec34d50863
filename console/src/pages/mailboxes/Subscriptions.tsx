// The subjects that mailboxes subscribe to.

import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count } from '../../format';
import { Mailbox, type Subscription } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { hrefOf } from '../../shell/route';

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
  reloadOn: unknown;
}

export function Subscriptions({ mailbox, reloadOn }: SubscriptionsProps): JSX.Element {
  return (
    <section class="stack mailbox-table">
      <h2>Subscriptions</h2>
      <Paged
        queryKey={[mailbox]}
        fetcher={(cursor, call) =>
          client(Mailbox).listSubscriptions({ mailbox, page: { cursor, limit: PAGE_SIZE } }, call)
        }
        reloadOn={reloadOn}
      >
        {({ subscriptions }) =>
          subscriptions.length > 0 ? (
            <Table label="Subscriptions" columns={mailbox ? COLUMNS : [SUBSCRIBER, ...COLUMNS]} rows={subscriptions} />
          ) : (
            <Empty>There are no subscriptions.</Empty>
          )
        }
      </Paged>
    </section>
  );
}
