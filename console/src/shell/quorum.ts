// Whether the node that serves is in touch with a majority of its cluster. Without one, reads and writes only time out.

import { serving } from './nodes';
import { Shared } from './shared';

const EVERY_MS = 1_000;
const GIVE_UP_MS = 5_000;

/** Among the reasons for which a node is not ready, those that say that it hears no quorum, itself or through a leader. */
const CUT_OFF = /no quorum|the last known leader/;

export const lacksQuorum = new Shared(false);

/** Asks `/readyz`, which needs no login and answers at once. */
async function isCutOff(url: string): Promise<boolean> {
  const answer = await fetch(`${url}/readyz`, { cache: 'no-store', signal: AbortSignal.timeout(GIVE_UP_MS) });
  return CUT_OFF.test(await answer.text()) && !answer.ok;
}

async function checkQuorum(): Promise<void> {
  const node = serving.value;
  // If the node does not answer at all, the frame says that instead.
  const lacks = node?.answers === true && (await isCutOff(node.url).catch(() => false));
  if (lacks !== lacksQuorum.value) lacksQuorum.value = lacks;
}

export async function keepCheckingQuorum(): Promise<never> {
  // The first reads begin as soon as a node serves, and may fail before the next check is due.
  serving.subscribe(() => void checkQuorum());
  for (;;) {
    await new Promise((resume) => setTimeout(resume, EVERY_MS));
    await checkQuorum();
  }
}
