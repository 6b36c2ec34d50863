import type { ReactNode } from 'react';

import { overview } from '@/lib/box-office';
import { MAX_SEATS } from '@/lib/store';

import { BookingForm } from './booking-form';

export const dynamic = 'force-dynamic';

export default async function Page(): Promise<ReactNode> {
  const { shows, latest } = await overview();
  const titles = new Map(shows.map(({ _id, title }) => [_id, title]));
  return (
    <>
      {shows.map(({ _id, title, capacity, seatsLeft, sold }) => (
        <section key={_id}>
          <h2>{title}</h2>
          <label>
            {seatsLeft.toLocaleString('en')} of {capacity.toLocaleString('en')} seats left
            <progress value={sold} max={capacity} />
          </label>
          <BookingForm id={crypto.randomUUID()} show={_id} maxSeats={Math.min(seatsLeft, MAX_SEATS)} />
        </section>
      ))}
      <h2>Latest bookings</h2>
      {latest.length === 0 && <p>None yet. Be the first!</p>}
      {latest.map(({ _id, name, seats, show, bookedAt }) => (
        <p key={_id}>
          <time dateTime={bookedAt.toISOString()}>{bookedAt.toLocaleTimeString('en', { timeStyle: 'short' })}</time>{' '}
          {name}, {seats} × {titles.get(show)}
        </p>
      ))}
    </>
  );
}
