// Sells seats: never more than there are, and each booking once.

import { InvalidArgument, MeshstoreError, type Stored } from 'meshstore';

import { collections, store, type Booking, type Show } from './store';

export type Order = Omit<Booking, 'bookedAt'>;

export interface Outcome {
  status: 'booked' | 'refused' | 'invalid' | 'retry';
  message: string;
}

export interface Overview {
  shows: (Stored<Show> & { sold: number })[];
  latest: Booking[];
}

/** The order may come straight from a request: the client and the schema check it. */
export async function book(order: Order, signal?: AbortSignal): Promise<Outcome> {
  try {
    return await takeSeats(order, signal);
  } catch (error) {
    if (error instanceof InvalidArgument) return { status: 'invalid', message: error.message };
    if (!(error instanceof MeshstoreError)) throw error;
    console.error(`booking ${order._id}: ${error.message}`);
    return { status: 'retry', message: 'We could not confirm your booking. Try again: you will not get it twice.' };
  }
}

/** In a transaction all reads show the same moment, so the numbers add up. */
export async function overview(signal?: AbortSignal): Promise<Overview> {
  const storage = await store();
  return storage.transactions.run(
    async (scope) => {
      const { shows, bookings } = collections(storage, scope);
      const totals = await bookings
        .aggregate<{ _id: string; seats: number }>([{ $group: { _id: '$show', seats: { $sum: '$seats' } } }])
        .toArray();
      const sold = new Map(totals.map(({ _id, seats }) => [_id, seats]));
      const programme = await shows.find({}).toArray();
      return {
        shows: programme.map((show) => ({ ...show, sold: sold.get(show._id) ?? 0 })),
        latest: await bookings.find({}, { sort: { bookedAt: -1 }, limit: 5 }).toArray(),
      };
    },
    { signal },
  );
}

async function takeSeats({ _id, show, name, seats }: Order, signal?: AbortSignal): Promise<Outcome> {
  const storage = await store();
  return storage.transactions.run<Outcome>(
    async (scope) => {
      const { shows, bookings } = collections(storage, scope);
      const earlier = await bookings.tryGet(_id);
      if (earlier) return confirmation(earlier);

      const wanted = await shows.tryGet(show);
      if (!wanted) return { status: 'invalid', message: 'There is no such show.' };
      if (wanted.seatsLeft < seats) return { status: 'refused', message: `Sorry, seats left: ${wanted.seatsLeft}.` };

      const booking = { _id, show, name, seats, bookedAt: new Date() };
      await bookings.insert(booking);
      await shows.updateOne({ _id: show }, { $inc: { seatsLeft: -seats } });
      return confirmation(booking);
    },
    { signal },
  );
}

function confirmation({ name, seats }: Booking): Outcome {
  return { status: 'booked', message: `${seats === 1 ? 'One seat' : `${seats} seats`} for ${name}. Enjoy the show!` };
}
