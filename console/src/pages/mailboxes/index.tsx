// The Mailboxes page: how many messages wait for each receiver. It never receives, which would claim a message.
// Its URL: `#/mailboxes?prefix=PREFIX&subject=SUBJECT&message=ID`, or `#/mailboxes/NAME`.

import './mailboxes.css';

import type { JSX } from 'preact';

import { FilterForm } from '../../components/FilterForm';
import { Loaded } from '../../components/Loaded';
import { pluralize } from '../../format';
import { Mailbox } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { EVERY_MS, Figures, discardedFiguresOf, figuresOf } from './Counts';
import { MailboxDetails } from './MailboxDetails';
import { MailboxList } from './MailboxList';
import { MessageTrace } from './MessageTrace';
import { Subscriptions } from './Subscriptions';

export function MailboxesPage(route: Route): JSX.Element {
  const [name] = route.path;
  return name ? <MailboxDetails key={name} mailbox={name} /> : <Overview route={route} />;
}

function Overview({ route }: { route: Route }): JSX.Element {
  const prefix = route.query.get('prefix') ?? '';
  const message = route.query.get('message');
  const counted = useRead((call) => client(Mailbox).count({}, call), [], { everyMs: EVERY_MS });
  return (
    <>
      <h1>Mailboxes</h1>
      <Loaded read={counted}>
        {({ totals }) => (
          <>
            {totals && (
              <section class="card" aria-label="All mailboxes">
                <Figures figures={{ ...figuresOf(totals), ...discardedFiguresOf(totals.discarded) }} />
                <p class="quiet">
                  In {totals.partial && 'the first '}
                  {pluralize(totals.mailboxes, 'mailbox', 'mailboxes')} that you may read.
                </p>
              </section>
            )}
            <FilterForm route={route} verb="Show">
              <label>
                Name begins with
                <input name="prefix" />
              </label>
              <label>
                Subject of subscriptions
                <input name="subject" placeholder="orders.de" />
              </label>
              <label>
                Trace the message
                <input name="message" placeholder="ID" />
              </label>
            </FilterForm>
            {message && <MessageTrace id={message} />}
            <MailboxList prefix={prefix} />
            {prefix && (
              <p class="mailbox-name">
                <a href={hrefOf(['mailboxes', prefix])}>Open the mailbox “{prefix}”</a>
              </p>
            )}
            <Subscriptions prefix={prefix} subject={route.query.get('subject') ?? ''} />
          </>
        )}
      </Loaded>
    </>
  );
}
