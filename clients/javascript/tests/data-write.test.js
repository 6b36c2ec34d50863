// Columns, constraints, writes and transactions of meshstore/data.

import { describe, expect, test } from 'vitest';

import * as d from '../dist/data.js';
import { AlreadyExists, InvalidArgument } from '../dist/node.js';
import { databases } from './support/tables.js';

const { eq, increment, pgTable } = d;

const accounts = pgTable(
  'accounts',
  {
    id: d.uuid().primaryKey().defaultRandom(),
    login: d.varchar('login_name', { length: 8 }).notNull().unique(),
    plan: d.text({ enum: ['free', 'paid'] }).default('free'),
    credit: d.integer().notNull().default(0),
    openedAt: d.timestamp('opened_at').notNull().defaultNow(),
  },
  (account) => ({ covered: d.check('covered', d.gte(account.credit, 0)) }),
);
const ida = eq(accounts.login, 'ida');
const brief = { login: accounts.login, credit: accounts.credit };

describe.each(['memory', 'cluster'])('%s', (backend) => {
  const create = databases(backend);

  test('an explicit null is no default, also to a unique constraint', async () => {
    const columns = { id: d.integer().primaryKey(), user: d.integer(), main: d.boolean().default(true) };
    const addresses = pgTable('addresses', columns, (t) => [d.unique().on(t.user, t.main)]);
    const { db } = await create({ addresses });
    await db.insert(addresses).values({ id: 1, user: 1 });
    await db.insert(addresses).values({ id: 2, user: 1, main: null }).onConflictDoNothing();
    expect(await db.select({ main: addresses.main }).from(addresses)).toEqual([{ main: true }, { main: null }]);
  });

  test('an upsert names a partial unique index by its condition', async () => {
    const columns = { id: d.integer().primaryKey(), login: d.text(), plan: d.text(), gone: d.boolean() };
    const users = pgTable('users', columns, (t) => [d.uniqueIndex('live').on(t.login).where(d.isNull(t.gone))]);
    const { db } = await create({ users });
    await db.insert(users).values([
      { id: 1, login: 'a', gone: true },
      { id: 2, login: 'a' },
    ]);
    const live = d.isNull(users.gone);
    const conflict = { target: users.login, targetWhere: live, set: { plan: 'paid' } };
    const insert = (row) => db.insert(users).values({ login: 'a', ...row });
    expect(await insert({ id: 3 }).onConflictDoUpdate(conflict).returning()).toMatchObject([{ id: 2, plan: 'paid' }]);
    expect(await insert({ id: 3 }).onConflictDoNothing({ target: users.login, where: live })).toEqual({ rowCount: 0 });
    expect(await insert({ id: 3, gone: true }).onConflictDoUpdate(conflict).returning()).toMatchObject([{ id: 3 }]);
    await expect(insert({ id: 1, gone: true }).onConflictDoUpdate(conflict)).rejects.toThrow(AlreadyExists);
    for (const targetWhere of [undefined, d.isNotNull(users.gone)]) {
      expect(() => insert({ id: 4 }).onConflictDoUpdate({ ...conflict, targetWhere })).toThrow('partial index');
    }
  });

  test.each(['restrict', 'cascade', 'set null'])('a row can refer to itself, with %s', async (onDelete) => {
    const staff = pgTable('staff', {
      id: d.integer().primaryKey(),
      boss: d.integer().references(() => staff.id, { onDelete }),
    });
    const { db } = await create({ staff });
    await db.insert(staff).values({ id: 1, boss: 1 });
    await db.transaction((tx) => tx.insert(staff).values({ id: 2, boss: 2 }));
    await expect(db.insert(staff).values({ id: 3, boss: 4 })).rejects.toThrow(InvalidArgument);
    expect(await db.delete(staff).where(eq(staff.id, 1))).toEqual({ rowCount: 1 });
    expect(await db.delete(staff).returning()).toEqual([{ id: 2, boss: 2 }]);
    expect(await db.$count(staff)).toBe(0);
  });

  test('a row with a bigint can be written as JSON, and other rows stay plain', async () => {
    const big = d.bigint({ mode: 'bigint' });
    const table = pgTable('sizes', { one: big, many: big.array() });
    const { db } = await create({ table });
    const rows = await db
      .insert(table)
      .values([{ one: 1n }, { many: [2n] }, {}])
      .returning();
    expect(JSON.stringify(rows.slice(0, 2))).toBe('[{"one":"1","many":null},{"one":null,"many":["2"]}]');
    expect(Object.getOwnPropertyNames(rows[2])).toEqual(['one', 'many']);
  });

  test('an update with nothing to set changes nothing', async () => {
    const table = pgTable('notes', { id: d.integer().primaryKey(), editor: d.text().$onUpdate(() => 'later') });
    const { db } = await create({ table });
    const row = { id: 1, editor: 'first' };
    await db.insert(table).values(row);
    expect(await db.update(table).set({ editor: undefined })).toEqual({ rowCount: 1 });
    expect(await db.update(table).set({}).where(eq(table.id, 1)).returning()).toEqual([row]);
  });

  test('every type comes back as it was written, also from a default, and can be searched', async () => {
    const samples = {
      text: [d.text(), 'a "1" \\ $now'],
      now: [d.text(), 'now'],
      flag: [d.boolean(), false],
      small: [d.smallint(), -32_768],
      float: [d.real(), 1e-7],
      safe: [d.bigint({ mode: 'number' }), Number.MAX_SAFE_INTEGER],
      big: [d.bigint({ mode: 'bigint' }), 2n ** 63n - 1n],
      exact: [d.decimal(), '12345678901234567890.1230'],
      price: [d.numeric({ precision: 5, scale: 2, mode: 'number' }), 19.9],
      at: [d.timestamp({ withTimezone: true }), new Date(1_234)],
      atText: [d.timestamp({ mode: 'string' }), '2026-01-02T03:04:05.678901Z'],
      day: [d.date(), '2024-02-29'],
      dayDate: [d.date({ mode: 'date' }), new Date('2024-02-29')],
      json: [d.jsonb(), { $gt: [1.5, null], 'a.b': {} }],
      list: [d.json(), [null]],
      times: [d.timestamp().array(), [new Date(0)]],
      bigs: [d.bigint({ mode: 'bigint' }).array(), [-(2n ** 63n)]],
    };
    const each = (pick) => Object.fromEntries(Object.entries(samples).map(([name, sample]) => [name, pick(...sample)]));
    const table = pgTable(
      'samples',
      each((column, value) => column.default(value)),
    );
    const row = each((_, value) => value);
    const nulls = each(() => null);
    const { db } = await create({ table });
    expect(await db.insert(table).values([row, {}, nulls]).returning()).toEqual([row, row, nulls]);
    for (const [name, value] of Object.entries(row)) {
      const isScalar = typeof value !== 'object' || value instanceof Date;
      expect(await db.$count(table, isScalar ? eq(table[name], value) : d.isNotNull(table[name])), name).toBe(2);
    }
    expect(await db.update(table).set(row).where(d.isNull(table.list)).returning()).toEqual([row]);
    const loose = { price: 1.005, atText: '2026-01-02 03:04:05+01', json: { at: new Date(0) }, exact: increment('1') };
    await expect(db.update(table).set(loose)).rejects.toThrow('must be a notNull number');
    expect(
      await db
        .insert(table)
        .values({ ...loose, exact: '1.50e1' })
        .returning(),
    ).toMatchObject([
      { price: 1.01, atText: '2026-01-02T02:04:05.000Z', json: { at: '1970-01-01T00:00:00.000Z' }, exact: '15.0' },
    ]);
    const wrong = {
      price: 999.999,
      small: 32_768,
      day: '2023-02-29',
      at: new Date(NaN),
      json: [{ $oid: 'a' }],
      exact: 'x',
    };
    for (const [name, value] of Object.entries(wrong)) {
      await expect(db.insert(table).values({ [name]: value }), name).rejects.toThrow(InvalidArgument);
    }
  });

  test('defaults and rules are those of the store, under the names of the columns', async () => {
    const { db, storage } = await create({ accounts });
    const documents = storage.collection('accounts');
    const id = await documents.insert({ login_name: 'ida' });
    const [row] = await db.select().from(accounts).where(eq(accounts.id, id.toUpperCase()));
    expect(row).toEqual({ id, login: 'ida', plan: 'free', credit: 0, openedAt: expect.any(Date) });
    expect(await db.$count(accounts, eq(accounts.openedAt, row.openedAt))).toBe(1);
    await documents.update({ _id: id }, { opened_at: '2026-01-01T01:00:00.000123+01:00' });
    const [{ openedAt }] = await db.select().from(accounts);
    expect([openedAt, await db.$count(accounts, eq(accounts.openedAt, openedAt))]).toEqual([new Date('2026-01-01'), 1]);
    for (const wrong of [{ login_name: 'much too long' }, { plan: 'gold' }, { credit: -1 }, { login: 'bo' }]) {
      await expect(documents.insert({ login_name: 'bo', ...wrong })).rejects.toThrow(InvalidArgument);
    }
  });

  test('writes count and return their own rows', async () => {
    const notes = pgTable('notes', {
      by: d.uuid().references(() => accounts.id, { onDelete: 'cascade' }),
      about: d.uuid().references(() => accounts.id, { onDelete: 'set null' }),
      made: d.text().$default(() => 'here'),
      state: d
        .text()
        .default('new')
        .$onUpdate(() => 'changed'),
    });
    const { db } = await create({ notes, accounts });
    const rows = await db
      .insert(accounts)
      .values(['ida', 'bo', 'cy'].map((login) => ({ login })))
      .returning();
    expect(await db.insert(notes).values(rows.map(({ id }) => ({ by: id, about: rows[0].id })))).toEqual({
      rowCount: 3,
    });
    expect(await db.insert(notes).values([])).toEqual({ rowCount: 0 });
    const renaming = db
      .update(accounts)
      .set({ login: 'eve', credit: increment(2), plan: undefined })
      .where(ida);
    expect(await renaming.returning()).toEqual([{ ...rows[0], login: 'eve', credit: 2 }]);
    expect(await renaming).toEqual([]);
    expect(await db.delete(accounts).where(eq(accounts.credit, 2))).toEqual({ rowCount: 1 });
    expect(await db.delete(accounts).where(eq(accounts.id, rows[1].id))).toEqual({ rowCount: 1 });
    expect(await db.select().from(notes)).toEqual([{ by: rows[2].id, about: null, made: 'here', state: 'new' }]);
    expect(await db.update(notes).set({ made: 'x' }).where(eq(notes.made, notes.state))).toEqual({ rowCount: 0 });
    expect(await db.update(notes).set({ made: 'x' })).toEqual({ rowCount: 1 });
    expect(await db.delete(notes).returning({ state: notes.state })).toEqual([{ state: 'changed' }]);
  });

  test('a delete takes more rows than a transaction', async () => {
    const lines = pgTable('lines', { number: d.integer() });
    const { db } = await create({ lines });
    await db.insert(lines).values(Array.from({ length: 2_100 }, (_, number) => ({ number })));
    expect(await db.delete(lines).where(d.gt(lines.number, 0))).toEqual({ rowCount: 2_099 });
    expect(await db.select().from(lines)).toEqual([{ number: 0 }]);
  });

  test('a bad write changes nothing', async () => {
    const { db } = await create({ accounts });
    const before = await db.insert(accounts).values({ login: 'ida' }).returning();
    const many = Array.from({ length: 1_000 }, (_, at) => ({ login: `n${at}` }));
    const cases = [
      [() => db.delete(accounts).where(undefined), 'invalid where'],
      [() => db.delete(accounts).where(), 'invalid where'],
      [() => db.delete(accounts, ida), 'takes only the table'],
      [() => db.update(accounts).set({ credit: 1 }).where(d.and(ida, undefined)), 'invalid where'],
      [() => db.update(accounts).set(undefined), 'invalid set'],
      [() => db.update(accounts).set({ credit: { $inc: 1 } }), 'invalid accounts.credit'],
      [() => db.update(accounts).set({ $unset: { plan: 1 } }), 'is no column'],
      [() => db.update(accounts).set({ credit: increment(-1) }), 'covered'],
      [() => db.insert(accounts).values({ login_name: 'bo' }), 'accounts.login_name: is no column'],
      [() => db.insert(accounts).values([{ login: 'bo' }, {}]), 'accounts.login: must be given'],
      [() => db.insert(accounts).values({ login: 'bo', credit: null }), 'must not be null'],
      [() => db.insert(accounts).values([...many, { login: 'ida' }]), AlreadyExists],
      [
        () => db.insert(accounts).values({ login: 'bo' }).onConflictDoNothing({ target: accounts.plan }),
        'invalid target',
      ],
    ];
    for (const [statement, error] of cases) await expect(async () => statement()).rejects.toThrow(error);
    expect(await db.select().from(accounts)).toEqual(before);
  });

  test('keys of several columns, partial indexes and checks let null pass', async () => {
    const columns = { room: d.integer(), day: d.integer(), guest: d.text(), until: d.integer() };
    const stays = pgTable('stays', columns, (stay) => [
      d.primaryKey({ columns: [stay.room, stay.day] }),
      d.unique().on(stay.guest, stay.day.desc()),
      d.uniqueIndex('one open stay').on(stay.guest).where(d.isNull(stay.until)),
      d.check('ends later', d.gt(stay.until, stay.day)),
      d.check('has a name', d.ne(stay.guest, '')),
    ]);
    const { db } = await create({ stays });
    const book = (room, day, guest, until) => db.insert(stays).values({ room, day, guest, until });
    await Promise.all([book(1, 1), book(2, 1), book(3, 1, 'ida'), book(3, 2, 'ida', 3)]);
    for (const taken of [book(1, 1), book(4, 1, 'ida', 2), book(4, 9, 'ida')]) {
      await expect(taken).rejects.toThrow(AlreadyExists);
    }
    await expect(book(5, 5, 'bo', 5)).rejects.toThrow('ends later');
    await expect(book(5, 5, '')).rejects.toThrow('has a name');
    await expect(book(5)).rejects.toThrow('stays.day: must be given');
  });

  test('conflicts are skipped or updated, also under contention', async () => {
    const { db } = await create({ accounts });
    const target = accounts.login;
    const insert = (...logins) =>
      db
        .insert(accounts)
        .values(logins.map((login) => ({ login, credit: 1 })))
        .returning(brief);
    const counting = insert('ida').onConflictDoUpdate({ target, set: { credit: increment(1) } });
    const counted = await Promise.all(Array(5).fill(counting));
    expect(counted.map(([{ credit }]) => credit).toSorted()).toEqual([1, 2, 3, 4, 5]);
    const skipping = insert('ida', 'bo', 'bo').onConflictDoNothing();
    expect((await Promise.all(Array(3).fill(skipping))).flat()).toEqual([{ login: 'bo', credit: 1 }]);
    await expect(insert('cy', 'ida').onConflictDoNothing({ target: accounts.id })).rejects.toThrow(AlreadyExists);
    const reset = { target, set: { credit: d.excluded(accounts.credit) }, setWhere: d.gt(accounts.credit, 1) };
    expect(await insert('ida', 'bo').onConflictDoUpdate(reset)).toEqual([{ login: 'ida', credit: 1 }]);
    await expect(insert('cy', 'cy').onConflictDoUpdate(reset)).rejects.toThrow('give each key once');
    expect(await db.$count(accounts)).toBe(2);
  });

  test('of concurrent statements only one gets a row', async () => {
    const { db } = await create({ accounts });
    await db.insert(accounts).values({ login: 'ida' });
    for (const claim of [db.update(accounts).set({ credit: 1 }).where(eq(accounts.credit, 0)), db.delete(accounts)]) {
      expect((await Promise.all(Array(4).fill(claim.returning(brief)))).flat()).toEqual([{ login: 'ida', credit: 1 }]);
    }
  });

  test('a transaction runs again after a conflict', async () => {
    const { db } = await create({ accounts });
    await db.insert(accounts).values({ login: 'ida' });
    const seen = [];
    const result = await db.transaction(
      async (tx) => {
        const [{ credit }] = await tx.select().from(accounts).where(ida);
        if (seen.push(credit) === 1) await db.update(accounts).set({ credit: 10 });
        return tx.transaction((inner) =>
          inner
            .update(accounts)
            .set({ credit: credit + 1 })
            .returning(brief),
        );
      },
      { isolationLevel: 'read committed' },
    );
    expect(seen).toEqual([0, 10]);
    expect(result).toEqual([{ login: 'ida', credit: 11 }]);
  });

  test('a transaction with a failure writes nothing, even if that is caught', async () => {
    const { db, storage } = await create({ accounts });
    const ignore = () => undefined;
    const cases = [
      [(tx) => tx.rollback(), d.TransactionRollbackError],
      [(tx) => tx.insert(accounts).values({ login: 'ida' }).catch(ignore), 'a part of it has failed'],
      [(tx) => tx.insert(accounts).values({}).catch(ignore), 'must be given'],
      [(tx) => tx.transaction(() => Promise.reject(new Error('inner'))).catch(ignore), 'has failed: inner'],
    ];
    for (const [fail, error] of cases) {
      const running = db.transaction(async (tx) => {
        await tx.insert(accounts).values({ login: 'ida' });
        await storage.namespace('default', { transactionId: tx.transactionId }).set('key', 1);
        await fail(tx);
      });
      await expect(running).rejects.toThrow(error);
    }
    const ended = await db.transaction(async (tx) => tx);
    await expect(ended.insert(accounts).values({ login: 'late' })).rejects.toThrow('the transaction has ended');
    expect([await db.$count(accounts), await storage.namespace().has('key')]).toEqual([0, false]);
  });

  test('a wrong declaration is named', async () => {
    const { db } = await create({ accounts });
    const cases = [
      [() => ({ a: d.serial() }), 'does not support serial'],
      [() => ({ a: d.text('a.b') }), 'cannot be called a.b'],
      [() => ({ a: d.text(), b: d.text('a') }), 'as another column is'],
      [() => ({ a: d.text().primaryKey(), b: d.text().primaryKey() }), 'two primary keys'],
      [() => ({ a: d.text().defaultNow() }), 'needs a timestamp'],
      [() => ({ a: d.varchar({ size: 3 }) }), 'invalid size'],
      [() => ({ a: d.text().references(() => accounts.login) }), 'refer to a primary key'],
      [() => ({ a: d.integer().references(() => accounts.id) }), 'must have the type of accounts.id'],
    ];
    for (const [columns, error] of cases) {
      await expect(async () => db.createTables([pgTable('wrong', columns())])).rejects.toThrow(error);
    }
  });
});
