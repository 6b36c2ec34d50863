// MongoDB shows a write before it is in the journal, so a crash can take back what another process has read.

import { isDeepStrictEqual } from 'node:util';

import { Collection } from 'mongodb';
import { expect, onTestFinished, test, vi } from 'vitest';

import { MongoDb } from '../../dist/backends/databases/mongodb.js';
import { EMPTY_HEAD, newHead } from '../../dist/backends/layered/database.js';
import { SERVERS } from '../support/databases.js';

const commitOf = (parent, revision) => ({
  parent,
  head: newHead(revision),
  changes: new Map([['k', Buffer.from(`revision ${revision}`)]]),
});

async function connect({ url, name, deadlineMs }) {
  const database = new MongoDb({ url, name, timeoutMs: deadlineMs });
  onTestFinished(() => database.close());
  await database.open();
  return database;
}

/**
 * A call of the driver gets no answer, because the server crashes after `meanwhile`. That takes its changes back,
 * unless `meanwhile` has written, too, and so has waited for the journal.
 */
function crashAt({ method, earlierCalls = 0 }, meanwhile) {
  const original = Collection.prototype[method];
  const spy = vi.spyOn(Collection.prototype, method).mockImplementation(async function (...parameters) {
    if (spy.mock.calls.length <= earlierCalls) return original.apply(this, parameters);
    spy.mockRestore();
    const content = () => this.find().toArray();
    const journaled = await content();
    await original.apply(this, parameters);
    const visible = await content();
    await meanwhile();
    if (isDeepStrictEqual(await content(), visible)) {
      await this.deleteMany({});
      await this.insertMany(journaled);
    }
    throw new Error('the server has crashed');
  });
}

test.for([
  { step: 'deciding', method: 'replaceOne' },
  { step: 'publishing', method: 'bulkWrite', earlierCalls: 1 },
  { step: 'removing the note', method: 'updateOne' },
])('a commit that was seen survives a crash while $step', async (call) => {
  const server = await SERVERS.mongodb.start();
  onTestFinished(() => server.stop());
  const options = server.newStore();
  const writer = await connect(options);
  const reader = await connect(options);
  const first = commitOf(EMPTY_HEAD, 1n);
  const second = commitOf(first.head, 2n);
  await writer.commit(first);

  let seen;
  crashAt(call, async () => (seen = await reader.get([])));
  await Promise.allSettled([writer.commit(second)]);

  expect(seen.head).toBe(second.head);
  expect((await reader.get(['k'])).values.map(String)).toEqual(['revision 2']);
});
