'use server';

import { revalidatePath } from 'next/cache';

import { book, type Outcome } from '@/lib/box-office';

export async function submitBooking(_previous: Outcome | null, form: FormData): Promise<Outcome> {
  const field = (name: string): string => String(form.get(name) ?? '').trim();
  const outcome = await book({
    _id: field('id'),
    show: field('show'),
    name: field('name'),
    seats: Number(field('seats')),
  });
  // A new page has new booking ids. After an unknown outcome the form must keep its id, so that a retry cannot book
  // twice.
  if (outcome.status !== 'retry') revalidatePath('/');
  return outcome;
}
