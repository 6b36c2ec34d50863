// The messages of one mailbox, or of all, counted by their state.

import type { JSX } from 'preact';

import { count, duration } from '../../format';
import type { DiscardedMail, MailboxStatus } from '../../generated/meshstore/v1/mailbox_pb';

/** Counts are polled, since watches do not report claims and delays. */
export const EVERY_MS = 2_000;

type MessageCounts = Pick<MailboxStatus, 'ready' | 'claimed' | 'delayed' | 'deadLetters' | 'oldestAgeMs'> &
  Partial<Pick<MailboxStatus, 'blocked'>>;

/** The age of the oldest message that is ready or claimed. */
export function ageOf({ oldestAgeMs }: MessageCounts): string {
  return oldestAgeMs > 0n ? duration(oldestAgeMs) : '–';
}

/** The counts, keyed by title. `Blocked` is a subset of `Delayed`, and is not available for the overall totals. */
export function figuresOf(counts: MessageCounts): Record<string, string> {
  const { ready, claimed, delayed, blocked, deadLetters } = counts;
  return {
    Depth: count(ready + claimed + delayed),
    Ready: count(ready),
    Claimed: count(claimed),
    Delayed: count(delayed),
    ...(blocked !== undefined && { Blocked: count(blocked) }),
    'Dead letters': count(deadLetters),
    Oldest: ageOf(counts),
  };
}

/** The counters of discarded messages, keyed by title. */
export function discardedFiguresOf(discarded: DiscardedMail | undefined): Record<string, string> {
  const { dropped = 0, expired = 0, missed = 0 } = discarded ?? {};
  return { Dropped: count(dropped), Expired: count(expired), Missed: count(missed) };
}

export function Figures({ figures }: { figures: Record<string, string> }): JSX.Element {
  return (
    <dl class="mailbox-counts">
      {Object.entries(figures).map(([title, value]) => (
        <div key={title}>
          <dt>{title}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
