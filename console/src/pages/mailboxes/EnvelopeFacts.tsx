// Shows the fields of a message's envelope.

import type { JSX } from 'preact';

import { count, time } from '../../format';
import type { Envelope } from '../../generated/meshstore/v1/mesh_pb';

/** The latest time that a `Date` can hold. A sender may set a later expiry. */
const LATEST_DATE_MS = 8_640_000_000_000_000n;

function hopsOf({ hops, hopLimit }: Envelope): string {
  if (hopLimit > 0) return `${count(hops)} (limit ${count(hopLimit)})`;
  return hops > 0 ? count(hops) : '';
}

function expiryOf({ expiresAtMs }: Envelope): string {
  return expiresAtMs > 0n && expiresAtMs <= LATEST_DATE_MS ? time(expiresAtMs) : '';
}

export function EnvelopeFacts({ envelope }: { envelope: Envelope }): JSX.Element {
  const facts = {
    Subject: envelope.subject,
    Origin: envelope.origin,
    Destination: envelope.destination,
    Hops: hopsOf(envelope),
    Expires: expiryOf(envelope),
    'Reply to': envelope.replyTo,
    'Correlation id': envelope.correlationId,
    'Ordering key': envelope.orderingKey,
  };
  const headers = Object.keys(envelope.headers).toSorted();
  return (
    <dl class="facts mailbox-envelope">
      {Object.entries(facts)
        .filter(([, value]) => value)
        .flatMap(([name, value]) => [<dt key={name}>{name}</dt>, <dd key={`${name}.`}>{value}</dd>])}
      {headers.length > 0 && (
        <>
          <dt>Headers</dt>
          <dd>
            {headers.map((name) => (
              <code key={name}>
                {name}: {envelope.headers[name]}
              </code>
            ))}
          </dd>
        </>
      )}
    </dl>
  );
}
