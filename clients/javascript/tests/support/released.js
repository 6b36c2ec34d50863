// The checks of the stores that the releases wrote. They run in Node.js and in browsers.

export { contentOf } from '../../../../tests/released/a2701bd/backends/content.mjs';

/** Writes on top of the fixture, and returns what `AFTER_WRITING` expects. */
export async function continueWriting(storage) {
  const [values, users, cache] = ['default', 'users', 'cache'].map((name) => storage.namespace(name));
  const errorOf = (call) => call.then(String, ({ name }) => name);
  const { revision: lastRevision } = await values.listPage();
  const { info } = await users.getEntry('ada');
  const saved = await users.set('ada', { age: 37 }, { condition: { revision: info.revision }, metadata: { new: 1 } });
  const { nextCursor: cursor } = await values.listPage({ pattern: 'l*', limit: 1 });
  await storage.transactions.run(async (scope) => {
    const inside = storage.namespace('default', scope);
    await inside.set('large', `${await inside.get('large')}!`);
    await inside.delete('list');
    await storage.namespace('users', scope).set('grace', { age: 85 });
  });
  await cache.increment('lasting');
  const older = await users.query({ field: 'age', operator: 'gt', value: 36 }, { sort: { age: -1 } });
  return {
    revisionGrows: saved.revision > lastRevision,
    version: saved.version,
    metadata: (await users.getMetadata('ada')).metadata,
    counter: await values.increment('counter'),
    large: (await values.get('large')).slice(-9),
    listed: await values.list({ pattern: 'l*' }),
    listedBefore: (await values.listPage({ pattern: 'l*', cursor })).items,
    older: older.map(({ key }) => key),
    overLimit: await errorOf(users.set('fourth', {})),
    keepsTtl: (await cache.timeToLive('lasting')) > 0,
    replacesExpired: (await cache.set('expired', 2, { overwrite: false })).version,
    date: (await values.get('date')).at.getTime(),
  };
}

export const AFTER_WRITING = {
  revisionGrows: true,
  version: 3,
  metadata: { by: 'import', checked: true, new: 1 },
  counter: 43,
  large: 'new new !',
  listed: ['large'],
  listedBefore: ['list'],
  older: ['grace', 'alan', 'ada'],
  overLimit: 'QuotaExceeded',
  keepsTtl: true,
  replacesExpired: 1,
  date: 1_700_000_000_000,
};
