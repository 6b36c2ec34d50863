// What the fixtures hold, and how it is read. It runs in Node.js and in browsers, with the package of any release.

const TEN_YEARS_MS = 3_650 * 86_400_000;

/** Leaves every kind of record in a store. */
export async function fill(storage, { JsonText }) {
  const values = storage.namespace();
  await values.setMany(Object.entries({ null: null, true: true, text: 'zwölf', list: [1, [2.5]] }).map(([key, value]) => ({ key, value })));
  await values.setMany(['\0', 'a/b', '\uffff', '😀'].map((key) => ({ key, value: key })));
  await values.set('bytes', Uint8Array.of(0, 128, 255));
  await values.set('date', { at: new Date(1_700_000_000_000) });
  await values.set('exact', new JsonText('{ "n": 18446744073709551615, "d": 2.500 }'));
  // Over 8 KiB, so that the content is a record of its own. The first one awaits removal.
  await values.set('large', 'old '.repeat(2_100));
  await values.set('large', 'new '.repeat(2_100));
  await values.increment('counter', 40);
  await values.increment('counter', 2);

  const history = storage.supportsHistory ? { history: 2 } : {};
  await storage.namespaces().create('users', { metadata: { team: 'core' }, maxEntries: 3, maxBytes: 10_000, ...history });
  const users = storage.namespace('users');
  if (storage.supportsIndexes) await users.createIndex('by_age', { field: 'age' });
  await users.set('ada', { age: 35 }, { metadata: { by: 'import' } });
  await users.set('deleted', { age: 1 });
  await storage.transactions.run(async (scope) => {
    const inside = storage.namespace('users', scope);
    await inside.set('ada', { age: 36 });
    await inside.set('alan', { age: 41 });
    await inside.delete('deleted');
  });
  await users.setMetadata('ada', { checked: true });

  for (const name of ['cleared', 'dropped']) await storage.namespace(name).set('gone', 1);
  await storage.namespace('cleared').clear();
  await storage.namespaces().delete('dropped', { recursive: true });

  if (storage.supportsCollections) {
    const orders = storage.collection('orders');
    await orders.declare({ indexes: [{ fields: { number: 1 }, unique: true }] });
    await orders.insertMany([1, 2].map((number) => ({ _id: `order-${number}`, number, at: new Date(number) })));
  }

  // A long transaction leaves a hold.
  await storage.transactions.begin({ timeoutMs: 61_000 });
  await storage.namespace('cache').set('lasting', 1, { ttlMs: TEN_YEARS_MS });
  // It expires without being removed. In SQLite it would not: its clock of TTLs stops while the store is closed.
  if (storage._config.backend !== 'sqlite') await storage.namespace('cache').set('expired', 1, { ttlMs: 200 });
}

/** Everything in a store, as plain JSON. */
export async function contentOf(storage) {
  const content = { namespaces: [] };
  for (const namespace of await storage.namespaces().list()) {
    const values = storage.namespace(namespace.name, { raw: true });
    const entries = [];
    for (const key of await values.list()) {
      const entry = await values.getEntry(key, { includeMetadata: true });
      const expires = (await values.timeToLive(key)) !== null;
      entries.push({ ...entry, expires, ...(namespace.history > 0 && { history: await values.history(key) }) });
    }
    content.namespaces.push({ ...namespace, values: entries });
  }
  if (storage.supportsCollections) {
    const orders = storage.collection('orders', { raw: true });
    content.orders = { indexes: (await orders.show()).indexes, documents: await orders.find({}).toArray() };
  }
  return JSON.parse(JSON.stringify(content, (_, value) => plain(value)));
}

function plain(value) {
  if (typeof value === 'bigint') return String(value);
  return value instanceof Uint8Array ? [...value] : value;
}
