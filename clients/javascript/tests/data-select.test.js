// Selects of meshstore/data mean what they do in PostgreSQL.

import { describe, expect, test } from 'vitest';

import * as d from '../dist/data.js';
import { InvalidArgument } from '../dist/node.js';
import { databases } from './support/tables.js';

const { and, desc, eq, not, or } = d;

const size = d.pgEnum('size', ['small', 'medium', 'large']);
const owners = d.pgTable('owners', { id: d.integer().primaryKey(), name: d.text().notNull() });
const pets = d.pgTable(
  'pets',
  {
    id: d.integer().primaryKey(),
    ownerId: d.integer('owner_id').references(() => owners.id),
    name: d.text('pet_name'),
    age: d.integer(),
    size: size(),
    fee: d.numeric({ precision: 30, scale: 2 }),
    tags: d.text().array(),
  },
  (pet) => [d.index().on(pet.ownerId)],
);

const idsOf = async (select) => (await select).map(({ id }) => id);
const range = (length) => Array.from({ length }, (_, at) => at);

describe.each(['memory', 'cluster'])('%s', (backend) => {
  const create = databases(backend);

  async function filled() {
    const { db } = await create({ pets, owners });
    await db.insert(owners).values(['Ida', 'Bo', 'Cy'].map((name, at) => ({ id: at + 1, name })));
    await db
      .insert(pets)
      .values([
        { id: 1, ownerId: 1, name: 'Rex', age: 3, size: 'large', fee: '9007199254740993.10', tags: ['a', 'b'] },
        { id: 2, ownerId: 1, name: 'r.x\n', age: null, size: 'small', fee: '0.20', tags: ['a'] },
        { id: 3, ownerId: 2, name: '50%', age: 3, size: 'medium', tags: [] },
        { id: 4 },
        { id: 10, ownerId: 2, name: '🐕', age: 7 },
      ]);
    return db;
  }

  test('a condition and its negation both leave out null, in the store and in a join', async () => {
    const db = await filled();
    const others = d.alias(pets, 'others');
    const cases = [
      [eq(pets.age, 3), [1, 3], [10]],
      [d.ne(pets.age, 3), [10], [1, 3]],
      [eq(pets.age, null), [], []],
      [d.isNull(pets.age), [2, 4], [1, 3, 10]],
      [d.gt(pets.id, 3), [4, 10], [1, 2, 3]],
      [d.notBetween(pets.age, 4, 7), [1, 3], [10]],
      [d.inArray(pets.age, []), [], [1, 2, 3, 4, 10]],
      [d.notInArray(pets.age, [7, null]), [], [10]],
      [d.inArray(pets.id, range(1_500).toReversed().slice(0, -3)), [3, 4, 10], [1, 2]],
      [or(), [], [1, 2, 3, 4, 10]],
      [or(eq(pets.age, 7), eq(pets.size, 'small')), [2, 10], [1, 3]],
      [and(eq(pets.age, 3), eq(pets.ownerId, 2)), [3], [1, 2, 10]],
      [d.lt(pets.size, 'large'), [2, 3], [1]],
      [d.gt(pets.fee, '9007199254740993.099'), [1], [2]],
      [d.gt(pets.name, 'ﬁ'), [10], [1, 2, 3]],
      [d.lte(pets.id, pets.age), [1, 3], [10]],
      [d.like(pets.name, 'r_x'), [], [1, 2, 3, 10]],
      [d.ilike(pets.name, 'r%X%'), [1, 2], [3, 10]],
      [d.notIlike(pets.name, 'R.%'), [1, 3, 10], [2]],
      [d.like(pets.name, '%\\%'), [3], [1, 2, 10]],
      [d.notLike(pets.name, '_'), [1, 2, 3], [10]],
      [d.isNotNull(pets.tags), [1, 2, 3], [4, 10]],
      [d.arrayContains(pets.tags, ['b', 'a']), [1], [2, 3]],
      [d.arrayContained(pets.tags, ['a']), [2, 3], [1]],
      [d.arrayOverlaps(pets.tags, ['a', 'z']), [1, 2], [3]],
    ];
    const direct = () => db.select().from(pets);
    const joined = () => db.select({ id: pets.id }).from(others).leftJoin(pets, eq(pets.id, others.id));
    for (const [at, [condition, matching, negated]] of cases.entries()) {
      for (const select of [direct, joined]) {
        const found = (where) => idsOf(select().where(where).orderBy(pets.id));
        expect([await found(condition), await found(not(condition))], `${select.name} ${at}`).toEqual([
          matching,
          negated,
        ]);
      }
    }
  });

  test('null sorts last, and an enum as it is declared, on every page', async () => {
    const db = await filled();
    const cases = [
      { order: [desc(pets.id)], ids: [10, 4, 3, 2, 1] },
      { order: [d.asc(pets.age), pets.id], ids: [1, 3, 10, 2, 4] },
      { order: [desc(pets.age), desc(pets.name)], ids: [4, 2, 10, 1, 3] },
      { order: [pets.ownerId, desc(pets.age)], ids: [2, 1, 10, 3, 4] },
      { order: [pets.size, pets.id], ids: [2, 3, 1, 4, 10] },
    ];
    for (const { order, ids } of cases) {
      const select = db
        .select({ id: pets.id })
        .from(pets)
        .orderBy(...order);
      expect(await idsOf(select)).toEqual(ids);
      for (const offset of range(6)) {
        expect(await idsOf(select.limit(2).offset(offset))).toEqual(ids.slice(offset, offset + 2));
      }
      expect(await select.offset(0).limit(0)).toEqual([]);
    }
  });

  test('optional filters are left out, and a second where narrows', async () => {
    const select = (await filled()).select().from(pets).where(undefined).$dynamic();
    select.where(and(undefined, eq(pets.age, 3), or(undefined)));
    select.where(eq(pets.ownerId, 1));
    expect(await idsOf(select)).toEqual([1]);
  });

  test('joins nest their tables, and a missing partner is null', async () => {
    const db = await filled();
    const owns = eq(pets.ownerId, owners.id);
    expect(await db.select().from(owners).leftJoin(pets, owns).where(d.isNull(pets.id))).toEqual([
      { owners: { id: 3, name: 'Cy' }, pets: null },
    ]);
    const ages = db.select({ id: owners.id, pet: { age: pets.age } }).from(owners);
    expect(await ages.leftJoin(pets, and(owns, d.lt(pets.size, 'large'))).orderBy(owners.id)).toEqual([
      { id: 1, pet: { age: null } },
      { id: 2, pet: { age: 3 } },
      { id: 3, pet: null },
    ]);
    const inner = db.select({ id: pets.id }).from(pets).innerJoin(owners, owns).orderBy(owners.name, desc(pets.id));
    expect(await idsOf(inner)).toEqual([10, 3, 2, 1]);
    expect(
      await idsOf(
        inner
          .where(or(eq(owners.name, 'Ida'), eq(pets.age, 7)))
          .offset(1)
          .limit(1),
      ),
    ).toEqual([2]);
  });

  test('a join is complete beyond a page', async () => {
    const { db } = await create({ pets, owners });
    await db.insert(owners).values(range(1_100).map((id) => ({ id, name: 'n' })));
    await db.insert(pets).values(range(1_100).map((id) => ({ id, ownerId: 1_099 })));
    const select = db.select({ id: pets.id }).from(owners).innerJoin(pets, eq(pets.ownerId, owners.id));
    expect(await idsOf(select.orderBy(owners.id, pets.id))).toEqual(range(1_100));
    expect(await idsOf(select.limit(1))).toEqual([0]);
  });

  test('a join shows one revision while others write', async () => {
    const db = await filled();
    const rename = (name) =>
      db.transaction(async (tx) => {
        await tx.update(owners).set({ name });
        await tx.update(pets).set({ name });
      });
    await rename('first');
    const alike = db
      .select()
      .from(pets)
      .innerJoin(owners, and(eq(pets.ownerId, owners.id), eq(pets.name, owners.name)));
    const writer = { isDone: false };
    const write = async () => {
      for (const round of range(20)) await rename(`name ${round}`);
    };
    const read = async () => {
      while (!writer.isDone) expect(await alike).toHaveLength(4);
    };
    await Promise.all([write().finally(() => (writer.isDone = true)), read()]);
  });

  test('aggregates are exact and skip null, whoever computes them', async () => {
    const db = await filled();
    const totals = {
      age: pets.age,
      rows: d.count(),
      fees: d.sum(pets.fee),
      mean: d.avg(pets.id),
      last: d.max(pets.name),
    };
    for (const where of [undefined, eq(pets.id, pets.id)]) {
      expect(await db.select(totals).from(pets).where(where).groupBy(pets.age).orderBy(pets.age)).toEqual([
        { age: 3, rows: 2, fees: '9007199254740993.10', mean: '2', last: 'Rex' },
        { age: 7, rows: 1, fees: null, mean: '10', last: '🐕' },
        { age: null, rows: 2, fees: '0.20', mean: '3', last: 'r.x\n' },
      ]);
    }
    const overall = { known: d.count(pets.age), kinds: d.countDistinct(pets.age), least: d.min(pets.size) };
    expect(await db.select(overall).from(pets)).toEqual([{ known: 3, kinds: 2, least: 'small' }]);
    const years = db.select({ rows: d.count(), years: d.sum(pets.age).mapWith(Number) }).from(pets);
    expect(await years).toEqual([{ rows: 5, years: 13 }]);
    expect(await years.where(eq(pets.id, 99))).toEqual([{ rows: 0, years: null }]);
    expect(await idsOf(db.selectDistinct({ id: pets.age }).from(pets).orderBy(pets.age))).toEqual([3, 7, null]);
    const byOwner = db.select({ name: owners.name }).from(owners).leftJoin(pets, eq(pets.ownerId, owners.id));
    expect(await byOwner.groupBy(owners.id).having(eq(d.count(pets.id), 0))).toEqual([{ name: 'Cy' }]);
  });

  test('a page in any order of enums and nullable columns is a part of the whole result', async () => {
    const db = await filled();
    const keys = [pets.size, pets.age, pets.name, pets.ownerId].flatMap((column) => [column, desc(column)]);
    for (const order of keys.flatMap((first) =>
      keys.map((second) => [first, second, pets.id]).concat([[first, pets.id]]),
    )) {
      const select = () =>
        db
          .select({ id: pets.id })
          .from(pets)
          .orderBy(...order);
      const all = await select();
      for (const offset of [0, 1, 3])
        expect(await select().limit(3).offset(offset)).toEqual(all.slice(offset, offset + 3));
    }
  });

  test('mistakes and missing features are named', async () => {
    const { db } = await create({ pets, owners });
    const select = () => db.select().from(pets);
    const cases = [
      [() => select().where(eq(owners.id, 1)), 'owners.id: is no column of pets'],
      [() => select().where({ age: 3 }), 'must be a condition'],
      [() => select().where(null), 'must be a condition'],
      [() => select().where(eq(pets.name, pets.age)), 'has another type'],
      [() => select().where(eq(pets.tags, ['a'])), 'does not support eq on pets.tags'],
      [() => select().where(d.inArray(pets.id, select())), 'does not support subqueries'],
      [() => select().where(d.like(pets.name, 'a\\')), 'single backslash'],
      [() => select().limit(-1), 'invalid limit'],
      [() => select().groupBy(pets.age), 'pets.id: must be in groupBy()'],
      [() => select().innerJoin(pets, eq(pets.id, pets.age)), 'alias()'],
      [() => select().innerJoin(owners, d.gt(pets.id, owners.id)), 'does not support this join of owners'],
      [() => select().rightJoin(owners), 'does not support rightJoin'],
      [() => db.select({ name: pets.pet_name }).from(pets), 'invalid select.name'],
      [() => db.query.pets, 'does not support db.query'],
      [() => d.sql`now()`, 'does not support sql'],
    ];
    for (const [statement, message] of cases) await expect(async () => statement()).rejects.toThrow(message);
    await expect(select().execute({ signal: AbortSignal.abort(new Error('stop')) })).rejects.toThrow('stop');
    await expect(db.$count(pets, undefined, { signal: AbortSignal.abort(new Error('stop')) })).rejects.toThrow('stop');
    await expect(db.createTables({ owners }, { signal: AbortSignal.abort(new Error('stop')) })).rejects.toThrow('stop');
  });
});

test.each([[undefined], [{ $ne: null }], [['Rex']], [/R/], [7]])('%o is no value of a text column', (value) => {
  expect(() => eq(pets.name, value)).toThrow(InvalidArgument);
  expect(() => d.inArray(pets.name, [value])).toThrow('invalid pets.name[0]');
});
