// Deletes the messages of a mailbox.

import { Mailbox } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';

/** Purges a mailbox. Messages that arrive meanwhile are kept, so the loop ends however fast they arrive. */
export async function purge(mailbox: string, { deadLettersOnly = false } = {}): Promise<void> {
  let untilRevision = 0n;
  for (;;) {
    const response = await client(Mailbox).purge({ mailbox, deadLettersOnly, untilRevision });
    if (response.count === 0n) return;
    untilRevision = response.untilRevision;
  }
}
