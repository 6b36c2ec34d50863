// The dead letters of a mailbox, which can be read, redriven and deleted.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { pluralize, time } from '../../format';
import { Mailbox, type DeadLetter } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { BriefContent, WholeContent } from '../data/Content';
import { messageItem } from '../data/sources';
import { EVERY_MS } from './Counts';
import { EnvelopeFacts } from './EnvelopeFacts';
import { purge } from './purge';

const PAGE_SIZE = 50;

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

export function DeadLetters({ mailbox, total, onChange }: DeadLettersProps): JSX.Element {
  const idOf = ({ message }: DeadLetter): string => message?.id ?? '';
  const [changes, setChanges] = useState(0);
  const onDone = (): void => {
    setChanges(changes + 1);
    onChange();
  };
  const columns: Column<DeadLetter>[] = [
    { title: 'Message', cell: (letter) => <Arrival letter={letter} /> },
    { title: 'Reason', cell: ({ reason }) => <p class="mailbox-reason">{reason}</p> },
    { title: 'Content and envelope', cell: (letter) => <Contents letter={letter} /> },
    {
      title: 'Action',
      cell: (letter) => (
        <ChangeButton
          label="Send back"
          title={`Send back ${idOf(letter)}?`}
          send={() => client(Mailbox).redrive({ mailbox, ids: [idOf(letter)] })}
          onDone={onDone}
        >
          <p>
            {letter.envelope?.orderingKey
              ? 'It has an ordering key, so it goes to the end of the queue, after the later messages with that key.'
              : 'It returns to its old position in the queue.'}{' '}
            Its deliveries are counted from zero.
          </p>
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
              onDone={onDone}
            >
              <p>
                Those with an ordering key go to the end of the queue, and the others return to their old positions.
                Their deliveries are counted from zero.
              </p>
            </ChangeButton>
            <ChangeButton
              label="Delete all"
              title="Delete all dead letters?"
              isDangerous
              send={() => purge(mailbox, { deadLettersOnly: true })}
              onDone={onDone}
            >
              <p>The other messages of the mailbox stay. This cannot be undone.</p>
            </ChangeButton>
          </div>
        )}
      </div>
      <Paged
        queryKey={[mailbox, changes]}
        fetcher={(cursor, call) =>
          client(Mailbox).listDeadLetters({ mailbox, page: { cursor, limit: PAGE_SIZE } }, call)
        }
        everyMs={EVERY_MS}
      >
        {({ deadLetters }) =>
          deadLetters.length > 0 ? (
            <Table label="Dead letters" columns={columns} rows={deadLetters} rowKey={idOf} />
          ) : (
            <Empty>There are no dead letters.</Empty>
          )
        }
      </Paged>
    </section>
  );
}

function Arrival({ letter }: { letter: DeadLetter }): JSX.Element {
  const { message, version, deliveryCount } = letter;
  return (
    <>
      <code>{message?.id}</code>
      <div class="quiet">from {message?.from}</div>
      <div class="quiet">{version && time(version.updatedAtMs)}</div>
      <div class="quiet">{pluralize(deliveryCount, 'delivery', 'deliveries')}</div>
    </>
  );
}

/** The content is formatted in full only while it is open, since the list is polled. */
function Contents({ letter }: { letter: DeadLetter }): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  const { content } = messageItem(letter);
  return (
    <>
      <details onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          <span class="quiet">Content</span> {!isOpen && <BriefContent content={content} />}
        </summary>
        {isOpen && <WholeContent content={content} />}
      </details>
      {letter.envelope && <EnvelopeFacts envelope={letter.envelope} />}
    </>
  );
}
