// One mailbox: its counts, activity, settings and subscriptions, and its dead letters.

import type { JSX } from 'preact';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { duration, pluralize } from '../../format';
import { Mailbox, MailboxSettings_WhenFull, type MailboxSettings } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { ActivityFailure, activityFiguresOf, useActivity } from './Activity';
import { EVERY_MS, Figures, discardedFiguresOf, figuresOf } from './Counts';
import { DeadLetters } from './DeadLetters';
import { purge } from './purge';
import { Subscriptions } from './Subscriptions';

const DEFAULT_CLAIM_MS = 30_000;
const DEFAULT_DEDUP_WINDOW_MS = 120_000;

export function MailboxDetails({ mailbox }: { mailbox: string }): JSX.Element {
  const read = useRead((call) => client(Mailbox).show({ mailbox }, call), [mailbox], { everyMs: EVERY_MS });
  return (
    <>
      <div class="row apart">
        <h1 class="mailbox-name">Mailbox {mailbox}</h1>
        <div class="row">
          <a href={hrefOf(['data', 'messages'], { to: mailbox })}>Its messages</a>
          <a href={hrefOf(['mailboxes'])}>All mailboxes</a>
        </div>
      </div>
      <Loaded read={read}>
        {({ status, settings }) => (
          <>
            <div class="grid mailbox-cards">
              <section class="card" aria-label="Messages">
                <div class="row apart">
                  <h2>Messages</h2>
                  {status && status.depth + status.deadLetters > 0n && (
                    <ChangeButton
                      label="Purge"
                      title={`Purge the mailbox ${mailbox}?`}
                      isDangerous
                      send={() => purge(mailbox)}
                      onDone={read.reload}
                    >
                      <p>
                        All messages that it has when you confirm are deleted, including claimed ones and dead letters.
                        This cannot be undone.
                      </p>
                    </ChangeButton>
                  )}
                </div>
                {status && <Figures figures={figuresOf(status)} />}
              </section>
              <ActivityCard mailbox={mailbox} />
              <section class="card" aria-label="Discarded">
                <h2>Discarded</h2>
                <Figures figures={discardedFiguresOf(status?.discarded)} />
                <p class="quiet">A full mailbox drops its oldest messages, or misses publications.</p>
              </section>
              <Settings settings={settings} />
            </div>
            <Subscriptions mailbox={mailbox} />
            <DeadLetters mailbox={mailbox} total={status?.deadLetters ?? 0n} onChange={read.reload} />
          </>
        )}
      </Loaded>
    </>
  );
}

function ActivityCard({ mailbox }: { mailbox: string }): JSX.Element {
  const read = useActivity(mailbox);
  return (
    <section class="card" aria-label="Activity">
      <h2>Activity</h2>
      <Figures figures={activityFiguresOf(mailbox, read.value)} />
      <ActivityFailure read={read} />
    </section>
  );
}

function Settings({ settings }: { settings: MailboxSettings | undefined }): JSX.Element {
  const { maxMessages, whenFull, maxAgeMs, maxDeliveries, claimMs, dedupWindowMs } = settings ?? {};
  const overflow = whenFull === MailboxSettings_WhenFull.REFUSE ? 'refuses senders' : 'drops the oldest';
  const facts = {
    Capacity: maxMessages ? `${pluralize(maxMessages, 'message')}, then it ${overflow}` : 'no limit',
    'Messages expire': maxAgeMs ? `after ${duration(maxAgeMs)}` : 'never',
    'Dead letter': maxDeliveries
      ? `after ${pluralize(maxDeliveries, 'delivery', 'deliveries')}`
      : 'only if a consumer says so',
    'A claim lasts': duration(claimMs ?? DEFAULT_CLAIM_MS),
    'Deduplication window': duration(dedupWindowMs ?? DEFAULT_DEDUP_WINDOW_MS),
  };
  return (
    <section class="card" aria-label="Settings">
      <h2>Settings</h2>
      <dl class="facts">
        {Object.entries(facts).flatMap(([name, value]) => [
          <dt key={name}>{name}</dt>,
          <dd key={`${name}.`}>{value}</dd>,
        ])}
      </dl>
    </section>
  );
}
