// The Mailboxes page: how many messages wait for each receiver. It only reads: it never receives, which would claim a message.
// Its URL: `#/mailboxes?prefix=PREFIX`, or `#/mailboxes/NAME`.

import './mailboxes.css';

import type { JSX } from 'preact';

import { FilterForm } from '../../components/FilterForm';
import { Loaded } from '../../components/Loaded';
import { Badge, Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count, pluralize } from '../../format';
import { Mailbox, type MailboxStatus } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { Counts, EVERY_MS, ageOf } from './Counts';
import { MailboxDetails } from './MailboxDetails';

const PAGE_SIZE = 100;

const COLUMNS: Column<MailboxStatus>[] = [
  { title: 'Mailbox', cell: ({ mailbox }) => <a href={hrefOf(['mailboxes', mailbox])}>{mailbox}</a> },
  { title: 'Depth', cell: ({ depth }) => count(depth), isNumber: true },
  { title: 'Ready', cell: ({ ready }) => count(ready), isNumber: true },
  { title: 'Claimed', cell: ({ claimed }) => count(claimed), isNumber: true },
  { title: 'Delayed', cell: ({ delayed }) => count(delayed), isNumber: true },
  {
    title: 'Dead letters',
    cell: ({ deadLetters }) => (deadLetters > 0n ? <Badge tone="warning">{count(deadLetters)}</Badge> : '0'),
    isNumber: true,
  },
  { title: 'Oldest', cell: ageOf, isNumber: true },
];

export function MailboxesPage(route: Route): JSX.Element {
  const [name] = route.path;
  return name ? <MailboxDetails key={name} mailbox={name} /> : <Overview route={route} />;
}

function Overview({ route }: { route: Route }): JSX.Element {
  const prefix = route.query.get('prefix') ?? '';
  const counted = useRead((call) => client(Mailbox).count({}, call), [], { everyMs: EVERY_MS });
  return (
    <>
      <h1>Mailboxes</h1>
      <Loaded read={counted}>
        {({ totals }) =>
          totals && (
            <section class="card" aria-label="All mailboxes">
              <Counts counts={totals} />
              <p class="quiet">
                In {totals.partial && 'the first '}
                {pluralize(totals.mailboxes, 'mailbox', 'mailboxes')}.
              </p>
            </section>
          )
        }
      </Loaded>
      <FilterForm route={route} verb="Show">
        <label>
          Name begins with
          <input name="prefix" />
        </label>
      </FilterForm>
      <Paged
        queryKey={[prefix]}
        fetcher={(cursor, call) => client(Mailbox).list({ prefix, page: { cursor, limit: PAGE_SIZE } }, call)}
        reloadOn={counted.value}
      >
        {({ mailboxes }) =>
          mailboxes.length > 0 ? (
            <div class="mailbox-table">
              <Table label="Mailboxes" columns={COLUMNS} rows={mailboxes} rowKey={({ mailbox }) => mailbox} />
            </div>
          ) : (
            <Empty>No mailbox {prefix && `whose name begins with “${prefix}” `}has messages.</Empty>
          )
        }
      </Paged>
      {prefix && (
        <p class="mailbox-name">
          <a href={hrefOf(['mailboxes', prefix])}>Open the mailbox “{prefix}”</a>
        </p>
      )}
    </>
  );
}
