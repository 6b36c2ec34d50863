// The browser entry in Chromium.

import { open } from 'meshstore';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { bundle, executablePath, launch, serve } from './support/chromium.js';
import { Cluster } from './support/cluster.js';
import { against, examples } from './support/markdown.js';
import { EXPECTED, PROTOCOLS } from './support/stock.js';
import { tour } from './support/tour.js';

test('the browser entry needs nothing of Node.js', async () => {
  expect(await bundle("export * from 'meshstore'; export * from 'meshstore/keyv';")).toContain('IndexedDbBackend');
});

describe.skipIf(!executablePath)('in Chromium', () => {
  let allowed, foreign, cluster, browser, context;
  beforeAll(async () => {
    [allowed, foreign] = [await serve(), await serve()];
    [cluster, browser] = await Promise.all([Cluster.start({ origins: [allowed.origin] }), launch()]);
    // The node with TLS has an authority of its own, which a user would install.
    context = await browser.newContext({ ignoreHTTPSErrors: true });
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), cluster?.stop()]);
    for (const server of [allowed, foreign]) server?.close();
  });

  async function inNewTab(script, argument, { origin } = allowed) {
    const tab = await context.newPage();
    await tab.goto(origin);
    return tab.evaluate(script, argument).finally(() => tab.close());
  }

  test.each(['cluster', 'indexeddb'])('%s answers like the backend memory', async (backend) => {
    const options = backend === 'cluster' ? cluster.options : { backend, name: 'tour' };
    // Only IndexedDB evaluates filters with code of its own.
    const extent = { everyComparison: backend === 'indexeddb' };
    const visit = async (given) => window.tour(await window.meshstore.open(given.options), given.extent);
    expect(await inNewTab(visit, { options, extent })).toEqual(await tour(await open({ backend: 'memory' }), extent));
  });

  test('a page of another origin gets nothing, and changes nothing', async () => {
    const attempts = async ([address]) => {
      const opening = window.meshstore.open({ backend: 'cluster', addresses: [address], deadlineMs: 500 });
      const body = JSON.stringify({ set: { key: 'planted', value: { json: '1' } } });
      const url = `http://${address}/meshstore.v1.Storage/Set`;
      await fetch(url, { method: 'POST', mode: 'no-cors', body }).catch(() => {});
      await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body }).catch(() => {});
      return opening.catch(String);
    };
    expect(await inNewTab(attempts, cluster.addresses, foreign)).toMatch(/^Unavailable: .*\[cors\]/);
    const storage = await open(cluster.options);
    expect(await storage.has('planted')).toEqual({ success: true, exists: false });
    await storage.close();
  });

  test('a page with a token writes and watches over TLS', async () => {
    const secure = await Cluster.start({ tls: true, origins: [allowed.origin] });
    const visit = async (options) => {
      const refusal = await window.meshstore.open({ ...options, token: 'wrong' }).catch(({ name }) => name);
      const values = (await window.meshstore.open(options)).namespace();
      const watch = values.watch();
      await watch.started;
      await values.set('k', 'seen');
      const { value: change } = await watch[Symbol.asyncIterator]().next();
      return [refusal, change.value, (await values.getEntry('k')).info.principal];
    };
    const options = {
      ...secure.options,
      addresses: [`https://${secure.addresses[0]}`],
      token: secure.read('tls/admin.token'),
    };
    const seen = await inNewTab(visit, options).finally(() => secure.stop());
    expect(seen).toEqual(['Unauthenticated', 'seen', 'person/admin']);
  });

  test('a page refreshes its token when it is refused', async () => {
    const secure = await Cluster.start({ tls: true, origins: [allowed.origin] });
    await context.exposeFunction('newToken', () => secure.newToken());
    await context.exposeFunction('revoke', (token) => secure.revoke(token));
    const visit = async (options) => {
      const { open: connect } = window.meshstore;
      const refreshes = [];
      const wrong = ({ refresh }) => `wrong-${refreshes.push(refresh)}`;
      const refusal = await connect({ ...options, getToken: wrong }).catch(({ name }) => name);
      const silence = await connect({ ...options, deadlineMs: 50, getToken: () => new Promise(() => {}) }).catch(
        String,
      );

      let newest = await window.newToken();
      const openValues = async (cached) => {
        const getToken = async ({ refresh }) => (cached = refresh ? newest : cached);
        return (await connect({ ...options, getToken })).namespace();
      };
      const values = await openValues(newest);
      const watch = (await openValues(newest)).watch();
      await watch.started;
      const changes = watch[Symbol.asyncIterator]();
      const seen = [];
      for (const round of [1, 2]) {
        const previous = newest;
        newest = await window.newToken();
        await window.revoke(previous);
        await values.set('k', round);
        seen.push((await changes.next()).value.value);
      }
      return { refusal, refreshes, silence, seen };
    };
    const options = { ...secure.options, addresses: [`https://${secure.addresses[0]}`] };
    expect(await inNewTab(visit, options).finally(() => secure.stop())).toEqual({
      refusal: 'Unauthenticated',
      refreshes: [false, true],
      silence: expect.stringContaining('getToken has failed'),
      seen: [1, 2],
    });
  });

  test('a page waits for a message, and passes it on', async () => {
    const visit = async (options) => {
      const storage = await window.meshstore.open(options);
      const waiting = storage.mailbox('last').next();
      await storage.mailbox('first').send('page', 'hello');
      for await (const delivery of storage.mailbox('page')) {
        await delivery.forward('last', delivery.message.content);
        break;
      }
      const { from, content } = (await waiting).message;
      return [from, new TextDecoder().decode(content), (await storage.mailbox('page').status()).depth];
    };
    expect(await inNewTab(visit, cluster.options)).toEqual(['page', 'hello', 0]);
  });

  test('a page runs a handler, and makes requests', async () => {
    const visit = async (options) => {
      const storage = await window.meshstore.open(options);
      const server = storage.mailbox('echo', { claimMs: 600_000 });
      // With a claimed message the mailbox counts as served before the run has started.
      await server.send('echo', 'placeholder');
      await server.next();
      const stop = new AbortController();
      const handler = (delivery) => delivery.reply(delivery.message.content.length > 0 ? 'pong' : undefined);
      const running = server.run(handler, { signal: stop.signal });
      const request = (content) => storage.mailbox('page').request('echo', content, { timeoutMs: 60_000 });
      const { content } = await request('ping');
      const refusal = await request('').catch(({ name }) => name);
      stop.abort();
      await running;
      return [new TextDecoder().decode(content), refusal];
    };
    expect(await inNewTab(visit, cluster.options)).toEqual(['pong', 'Refused']);
  });

  test('IndexedDB keeps its data, and loses no update of two tabs', async () => {
    const increment = async (times) => {
      const counters = (await window.meshstore.open({ backend: 'indexeddb', name: 'tabs' })).namespace();
      await counters.set('n', 0, { overwrite: false }).catch(() => {});
      for (let done = 0; done < times;) {
        const { value, info } = await counters.getEntry('n');
        done += await counters.set('n', value + 1, { condition: { revision: info.revision } }).then(
          () => 1,
          () => 0,
        );
      }
      return counters.get('n');
    };
    await Promise.all([inNewTab(increment, 25), inNewTab(increment, 25)]);
    expect(await inNewTab(increment, 0)).toBe(50);
  });

  test('IndexedDB says what it cannot do, and shows one revision on all pages', async () => {
    const visit = async () => {
      const storage = await window.meshstore.open({ backend: 'indexeddb', name: 'limits' });
      const values = storage.namespace();
      await values.setMany(['a', 'b'].map((key) => ({ key, value: 1 })));
      const { nextCursor: cursor } = await values.listPage({ limit: 1 });
      const calls = [
        () => values.watch(),
        () => values.history('a'),
        () => values.listIndexes(),
        () => storage.collection('shop.orders'),
        async () => (await values.listPage({ cursor })).items,
        () => values.delete('b').then(async () => (await values.listPage({ cursor })).items),
      ];
      const outcomes = [storage.supportsTransactions, storage.supportsWatch];
      for (const call of calls)
        outcomes.push(
          await Promise.resolve()
            .then(call)
            .catch(({ name }) => name),
        );
      return outcomes;
    };
    expect(await inNewTab(visit)).toEqual([true, false, ...Array(4).fill('Refused'), ['b'], ['b']]);
  });

  test('IndexedDB executes calls in the order in which they are made', async () => {
    const visit = async () => {
      const values = (await window.meshstore.open({ backend: 'indexeddb', name: 'order' })).namespace();
      const stop = new AbortController();
      const calls = {
        first: values.set('k', 1),
        second: values.set('k', 2),
        written: values.tryGet('k'),
        listed: values.list(),
        clear: values.clear(),
        aborted: values.set('k', 3, { signal: stop.signal }).catch(String),
        missing: values.get('k').catch(({ name }) => name),
        third: values.set('k', 4),
        last: values.tryGet('k'),
      };
      stop.abort('stop');
      return Promise.all([calls.written, calls.listed, calls.aborted, calls.missing, calls.last]);
    };
    expect(await inNewTab(visit)).toEqual([2, ['k'], 'stop', 'NotFound', 4]);
  });

  test(
    'IndexedDB has transactions, removes what has expired, and is copied to a cluster',
    { tags: 'second-tier' },
    async () => {
      const visit = async (options) => {
        const storage = await window.meshstore.open({ backend: 'indexeddb', name: 'expiry' });
        await storage.transactions.run(async (scope) => {
          await storage.namespace('drafts', scope).increment('saves');
          await storage.namespace('drafts', scope).set('fleeting', 1, { ttlMs: 1 });
        });
        const resultOf = (request) =>
          new Promise((resolve) => request.addEventListener('success', () => resolve(request.result)));
        const database = await resultOf(indexedDB.open('expiry'));
        const isStored = async () => {
          const keys = await resultOf(database.transaction('meshstore').objectStore('meshstore').getAllKeys());
          return keys.some((key) => key !== 'head' && new TextDecoder().decode(key).endsWith('fleeting'));
        };
        while (await isStored()) await new Promise((resolve) => setTimeout(resolve, 100));
        return window.meshstore.copyStore(storage, await window.meshstore.open(options));
      };
      expect(await inNewTab(visit, cluster.options)).toMatchObject({ equal: true, copied: 1 });
    },
  );

  test('IndexedDB converts a database of the first format, and leaves a foreign one as it is', async () => {
    const visit = async () => {
      const plant = (name, stores) =>
        new Promise((resolve) => {
          const request = indexedDB.open(name, 1);
          request.addEventListener('upgradeneeded', () => {
            for (const { store, key, value } of stores) request.result.createObjectStore(store).put(value, key);
          });
          request.addEventListener('success', () => resolve(request.result.close()));
        });
      const bytes = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
      await plant('first', [
        { store: 'state', key: 'revision', value: 1n },
        { store: 'namespaces', key: 'users', value: bytes('CgV1c2VycxIAGgJ7fSIUCNrLm+KsNBDay5virDQYASABKAEoATBF') },
        {
          store: 'values',
          key: ['users', 'ada'],
          value: bytes('CgNhZGESBAoCMzYaLgjay5virDQQ2sub4qw0GAEgASgBMglhbm9ueW1vdXM6C3siYnkiOiJtZSJ9QAE='),
        },
      ]);
      await plant('foreign', [{ store: 'values', key: 1, value: 1 }]);
      const users = (await window.meshstore.open({ backend: 'indexeddb', name: 'first' })).namespace('users');
      return {
        ada: await users.getEntry('ada', { includeMetadata: true }),
        saved: await users.set('ada', 37),
        count: await users.count(),
        refusal: await window.meshstore.open({ backend: 'indexeddb', name: 'foreign' }).catch(String),
        foreign: (await indexedDB.databases()).find(({ name }) => name === 'foreign'),
      };
    };
    expect(await inNewTab(visit)).toMatchObject({
      ada: { value: 36, metadata: { by: 'me' } },
      saved: { version: 2, revision: 2n },
      count: 1,
      refusal: expect.stringContaining('belongs to another program'),
      foreign: { version: 1 },
    });
  });

  test.each(Object.keys(PROTOCOLS))('the stock client works with %s', async (protocol) => {
    const target = { protocol, baseUrl: `http://${cluster.addresses[0]}` };
    expect(await inNewTab((given) => window.stockCalls(given), target)).toEqual(EXPECTED);
  });

  test.each(examples().filter(({ words }) => words.includes('browser')))(
    'the example $heading runs',
    async ({ code }) => {
      const module = `data:text/javascript,${encodeURIComponent(await bundle(against(cluster, code), 'ts'))}`;
      // As text, because the test runner would rewrite an `import()` in a function.
      expect(await inNewTab(`import(${JSON.stringify(module)}).then(() => 'done')`)).toBe('done');
    },
  );
});
