// Consumer counts and rates. Only the leader knows them, so they are fetched separately from the message counts, which
// can be shown without them.

import type { JSX } from 'preact';

import { count, rounded } from '../../format';
import { Mailbox, type MailboxActivity } from '../../generated/meshstore/v1/mailbox_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import { EVERY_MS } from './Counts';

/** The mailboxes that were consumed in the last minute, keyed by name. */
export type Activity = Map<string, MailboxActivity>;

/** The node reports the activity of only so many mailboxes, the first by name. */
const MAX_REPORTED = 1_000;

/** The formatter of each figure, keyed by title. A mailbox without an activity entry is idle. */
const FIGURES: Record<string, (activity: MailboxActivity | undefined) => string> = {
  Consumers: (activity) => count(activity?.consumers ?? 0),
  'Delivered/s': (activity) => rounded(activity?.deliveriesPerSecond ?? 0),
  'Acknowledged/s': (activity) => rounded(activity?.acknowledgementsPerSecond ?? 0),
  'Redelivered/s': (activity) => rounded(activity?.redeliveriesPerSecond ?? 0),
};

export const ACTIVITY_TITLES = Object.keys(FIGURES);

/** Polls mailbox activity. After an error there is no value, since stale rates would be mistaken for current ones. */
export function useActivity(prefix: string): Read<Activity> {
  const fetcher = async (call: { signal: AbortSignal }): Promise<Activity> => {
    const { mailboxes } = await client(Mailbox).listActivity({ prefix }, call);
    return new Map(mailboxes.map((activity) => [activity.mailbox, activity]));
  };
  const read = useRead(fetcher, [prefix], { everyMs: EVERY_MS });
  return read.error ? { ...read, value: undefined } : read;
}

/** Whether the report reaches as far as this name. */
function isReported(mailbox: string, activity: Activity): boolean {
  return activity.size < MAX_REPORTED || [...activity.keys()].some((name) => name > mailbox);
}

/** The figures of a mailbox, keyed by title; dashes while they are unknown. */
export function activityFiguresOf(mailbox: string, activity: Activity | undefined): Record<string, string> {
  const isKnown = activity !== undefined && (activity.has(mailbox) || isReported(mailbox, activity));
  return Object.fromEntries(
    Object.entries(FIGURES).map(([title, figure]) => [title, isKnown ? figure(activity.get(mailbox)) : '–']),
  );
}

/** Says why there are no figures. */
export function ActivityFailure({ read: { error } }: { read: Read<Activity> }): JSX.Element | null {
  if (!error) return null;
  return (
    <p class="quiet mailbox-name" role="status">
      Consumers and rates are not available: {error.rawMessage}
    </p>
  );
}
