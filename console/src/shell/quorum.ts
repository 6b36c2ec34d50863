// Whether the current node is in contact with a quorum. Without one, reads and writes only time out.

import { isCutOff, parse } from './metrics';
import { currentNode, switchToReadyNode } from './nodes';
import { Observable } from './observable';

const POLL_INTERVAL_MS = 1_000;
const TIMEOUT_MS = 5_000;

export const lacksQuorum = new Observable(false);

/** Asks `/readyz`, which responds at once, and only if that fails the metrics, which tell why. Neither needs a login. */
async function reportsNoQuorum(url: string): Promise<boolean> {
  const request = { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) } as const;
  if ((await fetch(`${url}/readyz`, request)).ok) return false;
  const response = await fetch(`${url}/metrics`, request);
  return response.ok && isCutOff(parse(await response.text()));
}

async function checkQuorum(): Promise<void> {
  const node = currentNode.value;
  // If the node does not respond at all, `main.tsx` shows another notice.
  const isLacking = node?.isReachable === true && (await reportsNoQuorum(node.url).catch(() => false));
  if (isLacking && (await switchToReadyNode(node))) return;
  if (isLacking !== lacksQuorum.value) lacksQuorum.value = isLacking;
}

export async function pollQuorum(): Promise<never> {
  // The first reads begin as soon as a node has responded, and may fail before the next check is due.
  currentNode.subscribe(() => void checkQuorum());
  for (;;) {
    await new Promise((resume) => setTimeout(resume, POLL_INTERVAL_MS));
    await checkQuorum();
  }
}
