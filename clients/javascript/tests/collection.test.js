import { AlreadyExists, ConditionFailed, InvalidArgument, NotFound } from 'meshstore';
import { expect, test } from 'vitest';

import { CLIENTS, onBackends, take } from './support/backends.js';

onBackends((store) => {
  const declared = async (name, declaration) => {
    const collection = store().collection(name);
    expect(await collection.declare(declaration)).toBe(true);
    return collection;
  };

  test('documents are inserted, read, changed and deleted', async () => {
    const orders = await declared('orders', { indexes: [{ fields: { field: 'number' }, unique: true }] });
    const id = await orders.insert({ number: 1, item: 'tea' });
    expect(await store().collection('shop.orders').get(id)).toEqual({ _id: id, number: 1, item: 'tea' });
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
      () => notes.delete({}, { limit: 0 }),
      () => notes.insert({ text: new Map() }),
      () => notes.insert({}),
    ];
    for (const call of calls) await expect(call()).rejects.toThrow(InvalidArgument);
    expect(await notes.count({ text: 'kept' })).toBe(1);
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
}, Object.keys(CLIENTS));
