// One mailbox: its counts, activity, settings and subscriptions, and its dead letters, which can be redriven.

import type { JSX } from 'preact';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { count, duration, pluralize, time } from '../../format';
import {
  Mailbox,
  MailboxSettings_WhenFull,
  type DeadLetter,
  type MailboxSettings,
} from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { BriefContent } from '../data/Content';
import { messageItem } from '../data/sources';
import { ActivityFailure, activityFiguresOf, useActivity } from './Activity';
import { EVERY_MS, Figures, discardedFiguresOf, figuresOf } from './Counts';
import { EnvelopeFacts } from './EnvelopeFacts';
import { Subscriptions } from './Subscriptions';

const PAGE_SIZE = 50;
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
            <Subscriptions mailbox={mailbox} reloadOn={read.value} />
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

/** Purges a mailbox. Messages that arrive meanwhile are kept, so the loop ends however fast they arrive. */
async function purge(mailbox: string, { deadLettersOnly = false } = {}): Promise<void> {
  let untilRevision = 0n;
  for (;;) {
    const response = await client(Mailbox).purge({ mailbox, deadLettersOnly, untilRevision });
    if (response.count === 0n) return;
    untilRevision = response.untilRevision;
  }
}

/** Stops after `total` messages, since a consumer may turn them into dead letters again as fast as they come back. */
async function redriveAll(mailbox: string, total: bigint): Promise<void> {
  let left = total;
  while (left > 0n) {
    const response = await client(Mailbox).redrive({ mailbox });
    if (response.count === 0n) return;
    left -= response.count;
  }
}

interface DeadLettersProps {
  mailbox: string;
  total: bigint;
  onChange: () => void;
}

function DeadLetters({ mailbox, total, onChange }: DeadLettersProps): JSX.Element {
  const idOf = ({ message }: DeadLetter): string => message?.id ?? '';
  const columns = (onDone: () => void): Column<DeadLetter>[] => [
    { title: 'Id', cell: (letter) => <code>{idOf(letter)}</code> },
    { title: 'From', cell: ({ message }) => message?.from },
    { title: 'Arrived', cell: ({ version }) => version && time(version.updatedAtMs) },
    { title: 'Deliveries', cell: ({ deliveryCount }) => count(deliveryCount), isNumber: true },
    { title: 'Reason', cell: ({ reason }) => reason },
    { title: 'Envelope', cell: ({ envelope }) => envelope && <EnvelopeFacts envelope={envelope} /> },
    { title: 'Content', cell: (letter) => <BriefContent content={messageItem(letter).content} /> },
    {
      title: 'Action',
      cell: (letter) => (
        <ChangeButton
          label="Send back"
          title={`Send back ${idOf(letter)}?`}
          send={() => client(Mailbox).redrive({ mailbox, ids: [idOf(letter)] })}
          onDone={onDone}
        >
          <p>It returns to its old position in the queue, as if it had never been delivered.</p>
        </ChangeButton>
      ),
    },
  ];
  return (
    <section class="stack mailbox-table" aria-label="Dead letters of this mailbox">
      <div class="row apart">
        <h2>Dead letters</h2>
        {total > 0n && (
          <div class="row">
            <ChangeButton
              label="Send all back"
              title={`Send back ${pluralize(total, 'dead letter')}?`}
              send={() => redriveAll(mailbox, total)}
              onDone={onChange}
            >
              <p>They return to their old positions in the queue, as if they had never been delivered.</p>
            </ChangeButton>
            <ChangeButton
              label="Delete all"
              title="Delete all dead letters?"
              isDangerous
              send={() => purge(mailbox, { deadLettersOnly: true })}
              onDone={onChange}
            >
              <p>The other messages of the mailbox stay. This cannot be undone.</p>
            </ChangeButton>
          </div>
        )}
      </div>
      <Paged
        queryKey={[mailbox, total > 0n]}
        fetcher={(cursor, call) =>
          client(Mailbox).listDeadLetters({ mailbox, page: { cursor, limit: PAGE_SIZE } }, call)
        }
        reloadOn={total}
      >
        {({ deadLetters }, restart) => {
          if (deadLetters.length === 0) return <Empty>There are no dead letters.</Empty>;
          const refresh = (): void => {
            restart();
            onChange();
          };
          return <Table label="Dead letters" columns={columns(refresh)} rows={deadLetters} rowKey={idOf} />;
        }}
      </Paged>
    </section>
  );
}
