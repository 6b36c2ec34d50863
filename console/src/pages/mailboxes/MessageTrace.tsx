// Where a message is and why, or why it was discarded.

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { count, time } from '../../format';
import { Mailbox, type MessageFate, type MessageHop } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { EVERY_MS } from './Counts';

const MAILBOX: Column<{ mailbox: string }> = {
  title: 'Mailbox',
  cell: ({ mailbox }) => <a href={hrefOf(['mailboxes', mailbox])}>{mailbox}</a>,
};
const FATE_COLUMNS: Column<MessageFate>[] = [
  MAILBOX,
  { title: 'State', cell: ({ state }) => <strong>{state}</strong> },
  { title: 'Why', cell: ({ explanation }) => explanation },
  { title: 'Since', cell: ({ atMs }) => time(atMs) },
  { title: 'Origin', cell: ({ origin }) => origin },
  { title: 'Hops', cell: ({ hops }) => count(hops), isNumber: true },
  { title: 'Deliveries', cell: ({ deliveryCount }) => count(deliveryCount), isNumber: true },
  { title: 'Last error', cell: ({ lastError }) => lastError },
];
const HOP_COLUMNS: Column<MessageHop>[] = [
  { title: 'Arrived', cell: ({ atMs }) => time(atMs) },
  { title: 'From', cell: ({ sender }) => sender },
  MAILBOX,
];

export function MessageTrace({ id }: { id: string }): JSX.Element {
  const traced = useRead((call) => client(Mailbox).trace({ id }, call), [id], { everyMs: EVERY_MS });
  return (
    <section class="stack mailbox-table">
      <h2>Where is the message?</h2>
      <Loaded read={traced}>
        {({ fates, hops }) => (
          <>
            {fates.length === 0 ? (
              <Empty>
                No mailbox that you may read has it or has discarded it. It was acknowledged, deleted or never sent.
              </Empty>
            ) : (
              <Table label="Trace" columns={FATE_COLUMNS} rows={fates} />
            )}
            {hops.length > 0 && <Table label="Hops" columns={HOP_COLUMNS} rows={hops} />}
          </>
        )}
      </Loaded>
    </section>
  );
}
