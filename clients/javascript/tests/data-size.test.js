// The shapes of queries in the guide to tables, on 100,000 rows, while others write.
// @module-tag second-tier

import { afterAll, beforeAll, expect, test } from 'vitest';

import * as d from '../dist/data.js';
import { open } from '../dist/node.js';
import { Cluster } from './support/cluster.js';

const { count, desc, eq } = d;

const BOOKS = 100_000;
const AUTHORS = 10_000;
const FORMATS = ['paperback', 'hardcover', 'audio'];

const authors = d.pgTable('authors', {
  id: d.integer().primaryKey(),
  name: d.text().notNull().unique(),
  sold: d.integer().notNull().default(0),
});
const books = d.pgTable(
  'books',
  {
    id: d.integer().primaryKey(),
    authorId: d
      .integer('author_id')
      .notNull()
      .references(() => authors.id, { onDelete: 'cascade' }),
    title: d.text(),
    copies: d.integer(),
    format: d.pgEnum('format', FORMATS)().notNull(),
    sold: d.integer().notNull().default(0),
  },
  (book) => [d.index().on(book.authorId)],
);

const range = (length) => Array.from({ length }, (_, at) => at);
const padded = (number) => String(number).padStart(6, '0');
const allAuthors = range(AUTHORS).map((id) => ({ id, name: `author ${padded(AUTHORS - id)}`, sold: 0 }));
const allBooks = range(BOOKS).map((id) => ({
  id,
  authorId: id % AUTHORS,
  title: id % 10 === 0 ? null : `title ${padded((id * 61_803) % BOOKS)}`,
  copies: id % 7 === 0 ? null : id % 5,
  format: FORMATS[id % 3],
}));

/** PostgreSQL's order: null is the greatest value. */
function order(one, other) {
  if (one === null || other === null) return Number(one === null) - Number(other === null);
  return one < other ? -1 : Number(one > other);
}

let cluster, storage, db, writer;
const ending = new AbortController();

/** Sells books until the tests end. Each author has sold as many as their books, at every revision. */
async function sell() {
  for (let id = 0; !ending.signal.aborted; id = (id + 7_919) % BOOKS) {
    await db.transaction(async (tx) => {
      await tx
        .update(books)
        .set({ sold: d.increment(1) })
        .where(eq(books.id, id));
      await tx
        .update(authors)
        .set({ sold: d.increment(1) })
        .where(eq(authors.id, id % AUTHORS));
    });
  }
}

beforeAll(async () => {
  cluster = await Cluster.start();
  storage = await open({ ...cluster.options, service: 'library', deadlineMs: 100_000 });
  db = d.database(storage);
  await db.createTables({ authors, books });
  for (let at = 0; at < AUTHORS; at += 1_000) await db.insert(authors).values(allAuthors.slice(at, at + 1_000));
  for (let at = 0; at < BOOKS; at += 1_000) await db.insert(books).values(allBooks.slice(at, at + 1_000));
  writer = sell();
}, 600_000);

afterAll(async () => {
  ending.abort();
  await writer;
  await storage?.close();
  await cluster?.stop();
});

const titlesOf = (rows) => rows.map(({ title }) => title);
const joined = (selection) => db.select(selection).from(books).innerJoin(authors, eq(books.authorId, authors.id));

test('all rows in an order, and a late page', async () => {
  const titles = titlesOf(allBooks).toSorted(order);
  const byTitle = () => db.select({ title: books.title }).from(books).orderBy(books.title);
  expect(titlesOf(await byTitle())).toEqual(titles);
  expect(titlesOf(await byTitle().limit(10).offset(89_995))).toEqual(titles.slice(89_995, 90_005));
});

test('the first rows by an enum and nullable columns', async () => {
  const first = db
    .select()
    .from(books)
    .orderBy(desc(books.format), books.copies, desc(books.title), books.id)
    .limit(20);
  const expected = allBooks
    .filter(({ format }) => format === 'audio')
    .toSorted((one, other) => order(one.copies, other.copies) || order(other.title, one.title) || one.id - other.id);
  expect(await first).toMatchObject(expected.slice(0, 20));
});

test('a join is counted, sorted and limited', async () => {
  expect(await joined({ rows: count() })).toEqual([{ rows: BOOKS }]);
  const first = await joined({ id: authors.id }).orderBy(authors.name).limit(10);
  expect(first).toEqual(range(10).map(() => ({ id: AUTHORS - 1 })));
  expect(await joined({ id: books.id }).orderBy(desc(books.id)).limit(2)).toEqual([{ id: 99_999 }, { id: 99_998 }]);
});

test('a grouped join shows one revision', async () => {
  const shelves = await db
    .select({ sold: authors.sold, books: count(books.id), ofBooks: d.sum(books.sold).mapWith(Number) })
    .from(authors)
    .leftJoin(books, eq(books.authorId, authors.id))
    .groupBy(authors.id);
  expect(shelves).toHaveLength(AUTHORS);
  expect(shelves.filter((shelf) => shelf.books !== 10 || shelf.sold !== shelf.ofBooks)).toEqual([]);
  expect(shelves.some(({ sold }) => sold > 0)).toBe(true);
});

test('groups, distinct rows and aggregates', async () => {
  const perTitle = db.select({ title: books.title, rows: count() }).from(books).groupBy(books.title);
  expect(await perTitle.orderBy(desc(count())).limit(1)).toEqual([{ title: null, rows: 10_000 }]);
  expect(await db.selectDistinct({ title: books.title }).from(books)).toHaveLength(90_001);
  const totals = { known: count(books.title), authors: d.countDistinct(books.authorId), most: d.max(books.copies) };
  expect(await db.select(totals).from(books)).toEqual([{ known: 90_000, authors: AUTHORS, most: 4 }]);
  expect(await db.$count(books, d.gt(books.copies, books.authorId))).toBe(
    allBooks.filter(({ copies, authorId }) => copies !== null && copies > authorId).length,
  );
  expect(await db.$count(books, d.like(books.title, 'title 00000%'))).toBe(9);
});

test('transactions that find their rows by a unique column commit beside inserts', async () => {
  let attempts = 0;
  const rename = (id) =>
    db.transaction(async (tx) => {
      attempts += 1;
      const [found] = await tx
        .select()
        .from(authors)
        .where(eq(authors.name, `new ${id}`));
      await db.insert(authors).values({ id: 3 * AUTHORS + attempts + 1_000 * id, name: `other ${id} ${attempts}` });
      await tx
        .update(authors)
        .set({ name: `renamed ${id}` })
        .where(eq(authors.id, found.id));
    });
  await db.insert(authors).values(range(16).map((id) => ({ id: 2 * AUTHORS + id, name: `new ${id}` })));
  await Promise.all(range(16).map(rename));
  expect(attempts).toBe(16);
});
