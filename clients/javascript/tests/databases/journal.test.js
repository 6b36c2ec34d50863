// MongoDB shows a write before it is in the journal, so a crash can take back what another process has read.

import { isDeepStrictEqual } from 'node:util';

import { Collection } from 'mongodb';
import { expect, onTestFinished, test, vi } from 'vitest';

import { MongoDb } from '../../dist/backends/databases/mongodb.js';
import { EMPTY_HEAD, newHead } from '../../dist/backends/layered/database.js';
import { openForTest } from '../support/backends.js';
import { MongoDbReplicaSet, SERVERS } from '../support/databases.js';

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

test.for([
  { kind: 'a standalone server', Server: SERVERS.mongodb },
  { kind: 'a replica set', Server: MongoDbReplicaSet },
])('no write succeeds on $kind while its journal is stopped', async ({ Server }) => {
  const server = await Server.start();
  onTestFinished(() => server.stop());
  const values = (await openForTest(server.newStore())).namespace();
  const failPoint = 'pauseJournalFlusherBeforeFlush';
  await server.anonymously({ configureFailPoint: failPoint, mode: 'alwaysOn' });
  await server.anonymously({ waitForFailPoint: failPoint, timesEntered: 1, maxTimeMS: 240_000 });

  await expect(values.set('k', 1, { signal: AbortSignal.timeout(2_000) })).rejects.toThrow('timeout');

  await server.anonymously({ configureFailPoint: failPoint, mode: 'off' });
  await values.set('k', 2);
  expect(await values.get('k')).toBe(2);
});
