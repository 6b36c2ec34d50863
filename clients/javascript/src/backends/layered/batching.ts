// Batches reads: under load, queued reads share one database request. A read never joins a request that is already in
// flight, so it still sees everything that was committed before it began.

import type { Database, Reading } from './database.js';

const REQUESTS_AT_ONCE = 4;
/** No more reads are added to a request once it has this many keys. */
const REQUEST_KEYS = 100;

interface Read {
  keys: string[];
  resolve(reading: Reading): void;
  reject(error: unknown): void;
}

export function batched(get: Database['get']): Database['get'] {
  const waiting = new Set<Read>();
  let senders = 0;

  async function sendRequest(): Promise<void> {
    const reads: Read[] = [];
    const keys = new Set<string>();
    for (const read of waiting) {
      if (keys.size >= REQUEST_KEYS) break;
      waiting.delete(read);
      reads.push(read);
      for (const key of read.keys) keys.add(key);
    }
    try {
      const reading = await get([...keys]);
      const values = new Map(Array.from(keys, (key, index) => [key, reading.values[index]]));
      for (const read of reads) read.resolve({ ...reading, values: read.keys.map((key) => values.get(key)) });
    } catch (error) {
      for (const read of reads) read.reject(error);
    }
  }

  async function sendAll(): Promise<void> {
    senders += 1;
    while (waiting.size > 0) await sendRequest();
    senders -= 1;
  }

  return (keys) =>
    new Promise((resolve, reject) => {
      waiting.add({ keys, resolve, reject });
      if (senders < REQUESTS_AT_ONCE) void sendAll();
    });
}
