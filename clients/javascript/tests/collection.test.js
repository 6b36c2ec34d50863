import { readFileSync } from 'node:fs';

import { AlreadyExists, ConditionFailed, InvalidArgument, NotFound, Refused } from 'meshstore';
import { expect, test } from 'vitest';

import { CLIENTS, onBackends, take } from './support/backends.js';
import { until } from './support/cluster.js';

onBackends(suite, ['memory', ...Object.keys(CLIENTS)]);

function suite(store, backend) {
  const service = backend in CLIENTS ? 'shop' : 'app';
  const declared = async (name, declaration) => {
    const collection = store().collection(name);
    expect(await collection.declare(declaration)).toBe(true);
    return collection;
  };

  test('documents are inserted, read, changed and deleted', async () => {
    const orders = await declared('orders', { indexes: [{ fields: { field: 'number' }, unique: true }] });
    const id = await orders.insert({ number: 1, item: 'tea' });
    expect(await store().collection(`${service}.orders`).get(id)).toEqual({ _id: id, number: 1, item: 'tea' });
    await expect(orders.insert({ number: 1 })).rejects.toThrow(AlreadyExists);
    const { revision: ifRevision } = await orders.getEntry(id);
    expect(await orders.update({ item: 'tea' }, { $inc: { number: 1 } }, { ifRevision })).toMatchObject({
      modified: 1,
    });
    await expect(orders.replace(id, { number: 3 }, { ifRevision })).rejects.toThrow(ConditionFailed);
    await orders.replace(id, { number: 3 });
    expect(await orders.update({ _id: 'new' }, { number: 4 }, { upsert: true })).toMatchObject({ upsertedId: 'new' });
    expect(await orders.delete({ number: { $lt: 4 } })).toBe(1);
    await expect(orders.get(id)).rejects.toThrow(NotFound);
    expect(await take(orders.find({}))).toEqual([{ _id: 'new', number: 4 }]);
  });

  test('find goes over all pages', async () => {
    const rows = await declared('rows');
    for (const from of [0, 800, 1_600]) await rows.insertMany(Array.from({ length: 800 }, (_, n) => ({ n: from + n })));
    const found = await take(rows.find({ n: { $gte: 100 } }, { sort: { field: 'n' }, skip: 100, limit: 2_100 }));
    expect(found.map(({ n }) => n)).toEqual(Array.from({ length: 2_100 }, (_, n) => n + 200));
  });

  test('a filter that is missing or has an undefined member selects nothing', async () => {
    const notes = await declared('notes', { schema: { fields: { text: { required: true } } } });
    await notes.insert({ text: 'kept' });
    const calls = [
      () => take(notes.find()),
      () => notes.count(),
      () => notes.update(undefined, { text: '' }),
      () => notes.delete(),
      () => notes.delete({ owner: undefined }),
      () => notes.findOne({ owner: undefined }),
      () => notes.deleteOne({ $or: [{ owner: { $eq: undefined } }] }),
      () => notes.updateOne({ owner: undefined }, { text: '' }),
      () => notes.findAndUpdate({ owner: undefined }, { text: '' }),
      () => notes.update({}, { $pull: { tags: { name: undefined } } }),
      () => notes.deleteInBatches({ $text: undefined }),
      () => notes.bulkWrite([{ deleteMany: { filter: {} } }, { deleteMany: { filter: { owner: undefined } } }]),
      () => notes.aggregate([{ $match: { owner: undefined } }]).toArray(),
      () => notes.delete({}, { limit: 0 }),
      () => notes.insert({ text: new Map() }),
      () => notes.insert({}),
    ];
    for (const call of calls) await expect(call()).rejects.toThrow(InvalidArgument);
    expect(await notes.count({ text: 'kept' })).toBe(1);
  });

  test('undefined members are left out, and a call with nothing to do is no error', async () => {
    const users = await declared('sparse');
    await users.insert({ _id: 'a', name: 'Ada', phone: undefined });
    for (const update of [{ name: undefined }, { $set: { name: undefined } }]) {
      expect(await users.updateOne({}, update)).toMatchObject({ matched: 1, modified: 0 });
    }
    expect(await users.insertMany([])).toEqual([]);
    expect(await users.bulkWrite([])).toMatchObject({ insertedCount: 0, deletedCount: 0 });
    expect(await users.find({}).toArray()).toStrictEqual([{ _id: 'a', name: 'Ada' }]);
  });

  test('single documents are found, changed and deleted', async () => {
    const jobs = await declared('jobs');
    await jobs.insertMany(['a', 'b', 'c'].map((_id, field) => ({ _id, field, tags: ['Any', _id] })));
    expect(await jobs.findOne({}, { sort: { field: -1 }, projection: { tags: 0 } })).toEqual({ _id: 'c', field: 2 });
    expect(await jobs.findOne({ field: 7 })).toBeUndefined();
    expect(await jobs.distinct('tags', { field: { $gt: 0 } })).toEqual(['Any', 'b', 'c']);
    const options = { sort: { field: -1 }, projection: { field: 1, _id: 0 } };
    expect(await jobs.findAndUpdate({}, { $inc: { field: 1 } }, options)).toEqual({ field: 3 });
    expect(await jobs.findAndUpdate({}, { $inc: { field: 1 } }, { ...options, before: true })).toEqual({ field: 3 });
    expect(await jobs.findAndUpdate({ field: 7 }, { done: true })).toBeUndefined();
    expect(await jobs.updateOne({}, { done: true })).toMatchObject({ matched: 1 });
    expect([await jobs.deleteOne({}), await jobs.deleteOne({ done: true })]).toEqual([1, 0]);
    expect([await jobs.count({ tags: /^any/i }), await jobs.count({ tags: { $in: [/^any/] } })]).toEqual([2, 0]);
  });

  test('a declaration drops unique only if that is allowed', async () => {
    const members = await declared('members', { indexes: [{ fields: { email: 1 }, unique: true }] });
    const indexes = [{ fields: { email: 1 } }];
    const twins = [{ email: 'a' }, { email: 'a' }];
    await expect(members.declare({ indexes })).rejects.toThrow('`unique` of the index email_1');
    await expect(members.insertMany(twins)).rejects.toThrow('exists already');
    await members.declare({ indexes, allowRemoval: true });
    expect(await members.insertMany(twins)).toHaveLength(2);
  });

  test('a unique index that documents violate is refused', async () => {
    const guests = await declared('guests');
    await guests.insertMany([1, 2].map((seat) => ({ email: 'a', seat })));
    const unique = (fields) => guests.declare({ indexes: [{ fields, unique: true }] });
    await expect(unique({ email: 1 })).rejects.toThrow(/email_1 of .* could not be built/);
    await unique({ seat: 1 });
    await expect(guests.insert({ seat: 2 })).rejects.toThrow('exists already');
  });

  test('references are followed both ways', async () => {
    const teams = await declared('teams');
    const players = await declared('players', { schema: { fields: { team: { references: 'teams' } } } });
    const ada = { _id: 'ada', team: await teams.insert({ _id: 'red' }) };
    await players.insert(ada);
    expect((await players.findOne({}, { related: ['team'] }))._related).toEqual({ team: { _id: 'red' } });
    expect((await teams.findOne({}, { related: ['players.team'] }))._related).toEqual({ 'players.team': [ada] });
  });

  test('a text index finds forms of a word, by the weights of its fields', async () => {
    const posts = await declared('posts', {
      indexes: [{ fields: { body: 'text', title: 'text' }, weights: { title: 9 } }],
    });
    await posts.insertMany([
      { _id: 'a', title: 'tea', body: 'boats' },
      { _id: 'b', title: 'boats', body: 'tea' },
      { _id: 'c' },
    ]);
    await until('the index', async () => (await posts.show()).indexes[0].ready);
    const boats = { $text: { $search: 'boat' } };
    expect(await posts.find(boats).toArray()).toMatchObject([{ _id: 'b' }, { _id: 'a' }]);
    expect(await posts.deleteInBatches(boats)).toBe(2);
    await expect(posts.declare({ indexes: [{ fields: { title: 1 }, language: 'none' }] })).rejects.toThrow(
      'only as a text index',
    );
  });

  test('a duplicate names its collection, fields and values', async () => {
    const seats = await declared('seats', {
      indexes: [{ fields: { row: 1, seat: -1 }, unique: true, filter: { sold: true } }],
    });
    const seat = { row: 'A', seat: 7, sold: true };
    await seats.insertMany([
      { ...seat, _id: 'a' },
      { ...seat, sold: false },
    ]);
    const collection = `${service}.seats`;
    await expect(seats.insert(seat)).rejects.toHaveProperty('duplicate', {
      collection,
      fields: ['row', 'seat'],
      values: ['A', 7],
    });
    await expect(seats.insert({ _id: 'a' })).rejects.toHaveProperty('duplicate', {
      collection,
      fields: ['_id'],
      values: ['a'],
    });
  });

  test('a collection keeps the limits that are not declared again, expires documents, and is dropped', async () => {
    const visits = await declared('visits', { ttlMs: 1_000, schemaHint: { page: 'a path' } });
    await visits.declare({ maxDocuments: 5 });
    const info = await visits.show();
    expect(info).toMatchObject({ ttlMs: 1_000, maxDocuments: 5, maxBytes: 0, schemaHint: { page: 'a path' } });
    expect(await store().collections().list()).toContainEqual(info);
    await visits.insert({});
    await until('the expiry', async () => (await visits.count({})) === 0);
    await visits.drop();
    await expect(visits.count({})).rejects.toThrow(NotFound);
  });

  test('concurrent declarations lose no limit', async () => {
    const limited = await declared('limited');
    const limits = { ttlMs: 60_000, maxDocuments: 5, maxBytes: 9_000 };
    await Promise.all(Object.entries(limits).map(([name, limit]) => limited.declare({ [name]: limit })));
    expect(await limited.show()).toMatchObject(limits);
  });

  test('bulkWrite makes its operations in order', async () => {
    const stock = await declared('stock');
    const result = await stock.bulkWrite([
      ...['a', 'b', 'c'].map((_id) => ({ insertOne: { document: { _id, n: 0 } } })),
      { updateMany: { filter: {}, update: { $inc: { n: 1 } } } },
      { updateOne: { filter: {}, update: { n: 5 } } },
      { replaceOne: { filter: { n: 1 }, replacement: { m: 1 } } },
      { replaceOne: { filter: { $and: [{ _id: { $in: ['$&'] } }] }, replacement: { m: 2 }, upsert: true } },
      { replaceOne: { filter: { _id: 'none' }, replacement: {} } },
      { deleteOne: { filter: { n: { $gt: 0 } } } },
      { deleteMany: { filter: { n: 1 } } },
    ]);
    expect(result).toEqual({
      insertedCount: 3,
      matchedCount: 5,
      modifiedCount: 5,
      deletedCount: 2,
      upsertedCount: 1,
      insertedIds: { 0: 'a', 1: 'b', 2: 'c' },
      upsertedIds: { 6: '$&' },
    });
    expect(await stock.find({}).toArray()).toEqual([
      { _id: '$&', m: 2 },
      { _id: 'b', m: 1 },
    ]);
  });

  test('a bulkWrite that fails writes nothing, even if a transaction catches its error', async () => {
    const halves = await declared('halves');
    const operations = [
      { insertOne: { document: { _id: 'a' } } },
      { replaceOne: { filter: { _id: 'a', n: 1 }, replacement: {}, upsert: true } },
    ];
    await expect(halves.bulkWrite(operations)).rejects.toMatchObject({
      name: 'AlreadyExists',
      details: { operation: '1' },
    });
    const careless = (scope) =>
      store()
        .collection('halves', scope)
        .bulkWrite(operations)
        .catch(() => undefined);
    await expect(store().transactions.run(careless)).rejects.toThrow(Refused);
    expect(await halves.count({})).toBe(0);
  });

  test('a change in batches reaches each document once, and continues after an error', async () => {
    const items = await declared('items');
    for (const from of [1_000, 1_600])
      await items.insertMany(Array.from({ length: 600 }, (_, n) => ({ _id: `${from + n}`, n: 0 })));
    await items.updateOne({ _id: '2100' }, { n: 'text' });
    const { details } = await items.updateInBatches({}, { $inc: { n: 1 } }).catch((error) => error);
    expect(details).toMatchObject({ after: '1999', modified: '1000' });
    await items.updateOne({ _id: '2100' }, { n: 0 });
    expect(await items.updateInBatches({}, { $inc: { n: 1 } }, { after: details.after })).toEqual({
      matched: 200,
      modified: 200,
    });
    expect(await items.deleteInBatches({ n: 1 })).toBe(1_200);
  });

  test('aggregate groups, goes over all pages, and refuses an unknown stage', async () => {
    const sales = await declared('sales');
    await sales.insertMany([
      { item: 'tea', n: 2 },
      { item: 'jam', n: 1 },
      { item: 'tea', n: 3 },
    ]);
    const totals = sales.aggregate([{ $group: { _id: '$item', n: { $sum: '$n' } } }, { $sort: { n: -1 } }]);
    expect(await totals.toArray()).toEqual([
      { _id: 'tea', n: 5 },
      { _id: 'jam', n: 1 },
    ]);
    await sales.insert({ parts: [1, 2, 3, 4, 5], note: 'x'.repeat(900_000) });
    expect((await take(sales.aggregate([{ $unwind: '$parts' }]))).map(({ parts }) => parts)).toEqual([1, 2, 3, 4, 5]);
    await expect(sales.aggregate([{ $lookup: {} }]).toArray()).rejects.toThrow('$lookup');
  });

  if (!(backend in CLIENTS)) return;

  test('a manifest asks for access, which the owner grants and revokes', async () => {
    const prices = await declared('prices');
    const manifest = readFileSync(new URL('../../../examples/manifest.yaml', import.meta.url), 'utf8').replace(
      'shop.orders',
      'shop.prices',
    );
    const apply = (options) => store().asService('reports').collections().applyManifest(manifest, options);
    await apply({ dryRun: true });
    expect(await apply()).toMatchObject({ collections: [{ created: true }], requests: [{ state: 'pending' }] });
    await prices.grant('reports', 'read', { reason: 'invoices', ttlMs: 3_600_000 });
    expect((await apply()).requests).toEqual([{ collection: 'shop.prices', state: 'granted' }]);
    expect([await prices.revoke('reports'), await prices.revoke('reports')]).toEqual([true, false]);
    await expect(store().collection('none').revoke('reports')).rejects.toThrow(NotFound);
  });

  test('a watch shows the documents that match, and a transaction at its commit', async () => {
    const tasks = await declared('tasks');
    const watch = tasks.watch({ state: 'open' });
    await watch.started;
    await store().transactions.run((scope) =>
      store()
        .collection('tasks', scope)
        .insertMany([
          { _id: 'a', state: 'done' },
          { _id: 'b', state: 'open' },
        ]),
    );
    await tasks.update({ _id: 'b' }, { state: 'done' });
    expect(await take(watch, 2)).toMatchObject([
      { type: 'set', key: 'b', value: { state: 'open' } },
      { type: 'delete', key: 'b', previous: { state: 'open' } },
    ]);
  });
}
