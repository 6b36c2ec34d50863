import { JsonText } from 'meshstore';
import { expect, test } from 'vitest';

import { onBackends, take } from './support/backends.js';

const NOON = '2026-01-31T12:00:00.250Z';
const noon = new Date(NOON);

onBackends(suite, ['memory', 'native']);

function suite(store, backend) {
  test('a Date comes back as one, and a string that looks like one as a string', async () => {
    const lookalikes = [NOON, String.raw`"2026\u002D01-31T12:00:00.000000Z"`, '\\', null];
    const values = [noon, new Date('0001-01-01Z'), [...lookalikes, noon], { ['__proto__']: noon, deep: [{ noon }] }];
    for (const value of values) {
      await store().namespace().set('k', value, { metadata: { noon } });
      const entry = await store().namespace().getEntry('k', { includeMetadata: true });
      expect([entry.value, entry.metadata]).toStrictEqual([value, { noon }]);
    }
  });

  test('a datetime of Python is a string on request, and a Date finds it', async () => {
    const values = store().namespace('shared', { dates: 'written' });
    await values.set('k', new JsonText(String.raw`{"at":"2026\u002d01-31T12:00:00.250000Z"}`));
    expect(await values.get('k')).toEqual({ at: '2026-01-31T12:00:00.250000Z' });
    expect(await values.count({ field: 'at', operator: 'eq', value: noon })).toBe(1);
  });

  test('a datetime of Python is a Date, which keeps its microseconds until it is changed', async () => {
    const values = store().namespace('python');
    const raw = store().namespace('python', { raw: true });
    const precise = String.raw`"2026\u002d01-31T12:00:00.250007Z"`;
    await raw.set(
      'all',
      new JsonText(String.raw`[${precise},"2026\u002d01-31","2026\u002d13-31T12:00:00Z",{${precise}:1}]`),
    );
    const [read, ...others] = await values.get('all');
    expect([read, ...others]).toEqual([
      noon,
      '2026-01-31',
      '2026-13-31T12:00:00Z',
      { '2026-01-31T12:00:00.250007Z': 1 },
    ]);
    await values.set('k', read);
    expect((await raw.get('k')).text).toBe(String.raw`"2026\u002D01-31T12:00:00.250007Z"`);
    read.setUTCSeconds(1);
    await values.set('k', read);
    expect((await raw.get('k')).text).toBe(String.raw`"2026\u002D01-31T12:00:01.250000Z"`);
    expect(await store().namespace('python', { dates: 'none' }).get('k')).toBe('2026-01-31T12:00:01.250000Z');
  });

  test('dates keep their type through filters, updates and upserts, without a schema', async () => {
    const days = store().collection('days');
    await days.declare();
    const update = { $push: { seen: noon }, $max: { last: noon } };
    for (let n = 0; n < 2; n += 1) await days.updateOne({ day: noon }, update, { upsert: true });
    const found = days.find({ day: { $gt: new Date(0) } }, { projection: { _id: 0 } });
    expect(await found.toArray()).toEqual([{ day: noon, seen: [noon, noon], last: noon }]);
  });

  test.each([
    ['$eq', { day: { $eq: noon } }, {}],
    ['$and', { $and: [{ day: noon }] }, {}],
    ['an undefined member', { day: noon }, { $set: { day: undefined } }],
    ['a RegExp in $pull', { day: noon }, { $pull: { tags: /^old/ } }],
  ])('an upsert with %s inserts the Date of its filter', async (_id, filter, update) => {
    const upserts = store().collection('upserts');
    await upserts.declare();
    await upserts.updateOne({ _id, ...filter }, { $inc: { n: 1 }, ...update }, { upsert: true });
    expect(await upserts.get(_id)).toEqual({ _id, day: noon, n: 1 });
  });

  test('a datetime field is a Date in every result', async () => {
    const events = store().collection('events');
    const fields = {
      at: { type: 'datetime' },
      'edit.at': { type: 'datetime' },
      day: { type: 'date' },
    };
    await events.declare({ schema: { fields } });
    const written = { _id: 'a', at: '2026-01-31T13:00:00.25+01:00', edit: { at: NOON }, day: '2026-01-31', note: NOON };
    await events.insert(written);
    expect(await store().collection('events', { dates: 'written' }).findOne({ at: noon })).toEqual(written);

    const reads = [await events.get('a'), await events.findOne({}), await events.findAndUpdate({}, { note: NOON })];
    if (backend === 'native') reads.push((await take(events.watch({}, { current: true }), 1))[0].value);
    for (const read of reads) expect(read).toEqual({ ...written, at: noon, edit: { at: noon } });

    expect(await events.distinct('at', {})).toEqual([noon]);
    const months = events.aggregate([
      { $group: { _id: { $dateTrunc: { date: '$at', unit: 'month' } }, last: { $max: '$at' } } },
    ]);
    const all = events.aggregate([{ $group: { _id: null, edits: { $push: '$edit' } } }]);
    expect(await all.toArray()).toEqual([{ _id: null, edits: [{ at: noon }] }]);
    expect(await months.toArray()).toEqual([{ _id: new Date('2026-01-01'), last: noon }]);
  });
}
