// The messages of one mailbox, or of all, counted by their state.

import type { JSX } from 'preact';

import { count, duration } from '../../format';
import type { MailboxStatus } from '../../generated/meshstore/v1/mailbox_pb';

/** Counts are polled, since claims and delays are no changes that a watch shows. */
export const EVERY_MS = 2_000;

type MessageCounts = Pick<MailboxStatus, 'ready' | 'claimed' | 'delayed' | 'deadLetters' | 'oldestAgeMs'>;

/** The age of the oldest message that is ready or claimed. */
export function ageOf({ oldestAgeMs }: MessageCounts): string {
  return oldestAgeMs > 0n ? duration(oldestAgeMs) : '–';
}

/** The counts by their titles. */
export function figuresOf(counts: MessageCounts): Record<string, string> {
  const { ready, claimed, delayed, deadLetters } = counts;
  return {
    Depth: count(ready + claimed + delayed),
    Ready: count(ready),
    Claimed: count(claimed),
    Delayed: count(delayed),
    'Dead letters': count(deadLetters),
    Oldest: ageOf(counts),
  };
}

export function Counts({ counts }: { counts: MessageCounts }): JSX.Element {
  return (
    <dl class="mailbox-counts">
      {Object.entries(figuresOf(counts)).map(([title, value]) => (
        <div key={title}>
          <dt>{title}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
