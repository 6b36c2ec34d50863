// Calls of the facade that every backend supports, with good and bad arguments. It runs in Node.js and in a browser.

const PEOPLE = {
  ada: { age: 36, city: { name: 'London' }, tags: ['math', 7], ok: true, 'a.b': 1 },
  bob: { age: 17.5, city: { name: 'Oslo' }, tags: [], ok: false },
  cy: { age: '36', city: null, tags: 'mathematics' },
  '\u{ff5e}': { age: null, tags: [[1], { a: 1 }] },
  '\u{1f600}': { age: [1] },
  'star*': 'a text',
  bytes: new Uint8Array([0, 255]),
};
const FIELDS = [
  'age',
  'city',
  'city.name',
  'tags',
  'tags.0',
  'ok',
  'a\\.b',
  'constructor',
  '$key',
  '$value',
  '$metadata.n',
];
const WRONG_FIELDS = ['', 'a..b', 'a\\b', '$nothing', '$key.a'];
const OPERATORS = ['eq', 'ne', 'gt', 'gte', 'lt', 'lte', 'contains', 'startsWith', 'endsWith', 'in', 'nin'];
const OPERANDS = [36, 7, 'math', 'o', '\u{ff5e}', true, null, [], [36, 'Oslo'], { name: 'Oslo' }];

/** Returns a line for each answer, without what differs between stores: times, revisions and the wording of errors. */
export async function tour(storage, { everyComparison = false } = {}) {
  const lines = [];
  const call = async (method, ...parameters) => {
    lines.push(`${method} ${shown(parameters)} -> ${shown(await storage[method](...parameters))}`);
  };
  for (const part of [values, batches, counters, queries]) await part(call);
  await comparisons(call, everyComparison ? FIELDS : ['age']);
  await namespaces(call);
  return lines;
}

function shown(value) {
  return JSON.stringify(value, (name, part) => {
    if (part instanceof Error) return [part.name, part.details.field, part.details.kind, part.details.name];
    if (part instanceof Map || part instanceof Uint8Array) return [part.constructor.name, ...part];
    if (name === 'info') return part.version;
    if (name === 'metadata' && part.constructor === Object)
      return Object.entries(part).toSorted(([a], [b]) => (a < b ? -1 : 1));
    return name === 'revision' ? undefined : part;
  });
}

async function values(call) {
  const namespace = 'values';
  for (const method of ['get', 'has', 'delete', 'getMetadata']) await call(method, 'k', { namespace });
  for (const key of ['', ' ', 'k'.repeat(1_025), '\ufeffk', '__proto__', '\0']) {
    await call('set', key, { key }, { namespace });
    await call('get', key, { namespace });
  }
  await call('list', { namespace });
  await call('set', 'k', 1, { namespace, metadata: { b: 1 } });
  await call('set', 'k', 2, { namespace, metadata: { a: 2 } });
  await call('set', 'k', 3, { namespace, overwrite: false });
  for (const condition of [{ version: 1 }, { exists: false }, { version: 2 }, { exists: true }]) {
    await call('set', 'k', 4, { namespace, condition });
  }
  await call('get', 'k', { namespace, includeMetadata: true });
  for (const merge of [true, false]) {
    await call('setMetadata', 'k', { c: merge }, { namespace, merge });
    await call('getMetadata', 'k', { namespace });
  }
  await call('setMetadata', 'none', {}, { namespace });
  await call('delete', 'k', { namespace, condition: { version: 1 } });
  for (const method of ['delete', 'delete', 'has', 'get']) await call(method, 'k', { namespace });
}

async function batches(call) {
  const namespace = 'batches';
  const entries = ['a', 'b', 'a'].map((key, value) => ({ key, value }));
  await call('setMany', entries, { namespace, metadata: { n: 1 } });
  await call('setMany', [], { namespace });
  for (const perKey of [false, true]) {
    await call('setMany', [{ key: 'c', value: 3 }, ...entries], { namespace, overwrite: false, perKey });
    await call('getMany', ['c', 'a', 'none'], { namespace, includeMetadata: true });
  }
  for (const perKey of [false, true]) {
    await call('deleteMany', ['a', 'none', { key: 'b', condition: { version: 9 } }], { namespace, perKey });
    await call('list', { namespace });
  }
}

async function counters(call) {
  const namespace = 'counters';
  for (const by of [1, 0.1, 0.2, -1.3, -0.05, 1e21, 1e-7]) await call('increment', 'n', by, { namespace, raw: true });
  for (const value of ['1', null, new Uint8Array([49]), 2 ** 53]) {
    await call('set', 'k', value, { namespace, metadata: { a: 1 } });
    await call('increment', 'k', 1, { namespace, raw: true, ttlMs: 1 });
  }
  await call('getMetadata', 'k', { namespace });
  for (const ttlMs of [315_360_000_001, 3_600_000, undefined]) await call('set', 'n', 1, { namespace, ttlMs });
  for (const key of ['k', 'n', 'none', '']) await call('timeToLive', key, { namespace });
}

async function queries(call) {
  const namespace = 'people';
  const entries = Object.entries(PEOPLE).map(([key, value], n) => ({ key, value, metadata: { n } }));
  await call('setMany', entries, { namespace });
  for (const pattern of ['', '*', 'b*', '*y*', 'star\\*', 'b*b*b', 'ada', '\\'])
    await call('list', { namespace, pattern });
  for (const range of [{ limit: 0 }, { limit: 2, offset: 1 }, { offset: 99 }])
    await call('list', { namespace, ...range });
  for (const field of FIELDS) {
    for (const order of ['asc', 'desc'])
      await call('query', { and: [] }, { namespace, sort: { field, order }, offset: 1 });
  }
  for (const field of WRONG_FIELDS) await call('query', { field, operator: 'eq', value: 1 }, { namespace });
  const adult = { field: 'age', operator: 'gte', value: 18 };
  for (const filter of [{ not: adult }, { or: [adult, { not: adult }] }, { and: [adult] }, { or: [] }]) {
    await call('query', filter, { namespace, includeMetadata: true, limit: 3 });
  }
}

async function comparisons(call, fields) {
  for (const field of fields) {
    for (const operator of OPERATORS) {
      for (const value of OPERANDS) await call('count', { namespace: 'people', filter: { field, operator, value } });
    }
  }
}

async function namespaces(call) {
  for (const name of ['small', 'small', 'default', 'a/b', ' ', 'principal://ada']) {
    await call('createNamespace', name, { maxEntries: 1, metadata: { owner: 'ada' } });
  }
  for (const key of ['a', 'b', 'a']) await call('set', key, 1, { namespace: 'small' });
  await call('count', { namespace: 'small' });
  for (const name of ['small', 'default', 'none']) await call('deleteNamespace', name);
  await call('deleteNamespace', 'small', { recursive: true });
  await call('clear', { namespace: 'values' });
  await call('clear', { namespace: 'none' });
  await call('listNamespaces');
  await call('count', { namespace: 'people' });
  await call('clear');
  await call('count', { namespace: 'people' });
  await call('getStatus');
}
