// The connection to the cluster, and the collections.

import { open, type Collection, type ScopeOptions, type Storage } from 'meshstore';

export interface Show {
  title: string;
  capacity: number;
  seatsLeft: number;
}

export interface Booking {
  /** Chosen by the buyer, so that a request can be repeated without booking twice. */
  _id: string;
  show: string;
  name: string;
  seats: number;
  bookedAt: Date;
}

export const MAX_SEATS = 4;

const PROGRAMME = [
  { _id: 'quartet', title: 'The Quorum Quartet', capacity: 40 },
  { _id: 'revue', title: 'Follow the Leader', capacity: 120 },
  { _id: 'stadium', title: 'Split Brain, live', capacity: 20_000 },
];

// Next.js evaluates a module once for each bundle, and again after each edit. A global keeps one connection for all.
const shared = globalThis as { storage?: Promise<Storage> };

export function store(): Promise<Storage> {
  shared.storage ??= connect().catch((error: unknown) => {
    shared.storage = undefined;
    throw error;
  });
  return shared.storage;
}

export function collections(
  storage: Storage,
  scope?: ScopeOptions,
): { shows: Collection<Show>; bookings: Collection<Booking> } {
  return { shows: storage.collection('shows', scope), bookings: storage.collection('bookings', scope) };
}

async function connect(): Promise<Storage> {
  const addresses = (process.env.MESHSTORE_ENDPOINTS ?? '127.0.0.1:7401').split(',');
  const storage = await open({ backend: 'cluster', addresses, service: 'box-office' });
  try {
    await prepare(storage);
    return storage;
  } catch (error) {
    await storage.close();
    throw error;
  }
}

/** Changes nothing when it runs again, so every server runs it at its start. */
async function prepare(storage: Storage): Promise<void> {
  const { shows, bookings } = collections(storage);
  await shows.declare();
  await bookings.declare({
    schema: {
      fields: {
        show: { type: 'string', required: true, references: 'shows' },
        name: { type: 'string', required: true, minLength: 1, maxLength: 60 },
        seats: { type: 'integer', required: true, minimum: 1, maximum: MAX_SEATS },
        bookedAt: { type: 'datetime', required: true },
      },
    },
    indexes: [{ fields: { bookedAt: -1 } }],
  });
  for (const { _id, ...show } of PROGRAMME) {
    await shows.updateOne({ _id }, { $setOnInsert: { ...show, seatsLeft: show.capacity } }, { upsert: true });
  }
}
