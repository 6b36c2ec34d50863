'use client';

import { useActionState, type ReactNode } from 'react';

import { submitBooking } from './actions';

export function BookingForm({ id, show, maxSeats }: { id: string; show: string; maxSeats: number }): ReactNode {
  const [outcome, submit, isPending] = useActionState(submitBooking, null);
  return (
    <form action={submit}>
      <input type="hidden" name="id" value={id} />
      <input type="hidden" name="show" value={show} />
      <fieldset disabled={isPending || maxSeats === 0}>
        <input name="name" aria-label="Your name" placeholder="Your name" maxLength={60} required />
        <input name="seats" aria-label="Seats" type="number" defaultValue={1} min={1} max={maxSeats} required />
        <button>{maxSeats === 0 ? 'Sold out' : 'Book'}</button>
      </fieldset>
      <output className={outcome?.status}>{outcome?.message}</output>
    </form>
  );
}
