import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite';
import Keyv from 'keyv';
import { KeyvMeshstore } from 'meshstore/keyv';
import * as vitest from 'vitest';

import { onBackends } from './support/backends.js';
import { until } from './support/cluster.js';

const { expect, test } = vitest;

onBackends(
  (store) => {
    const adapter = () => new KeyvMeshstore(store());
    keyvTestSuite(vitest, Keyv, adapter);
    keyvIteratorTests(vitest, Keyv, adapter);

    test('the store deletes an expired entry that nobody reads', async () => {
      const cache = new Keyv({ store: new KeyvMeshstore(store(), { namespace: 'expiring' }) });
      expect([await cache.set('brief', 1, 0.5), await cache.set('lasting', 1, 1e15)]).toEqual([true, true]);
      const values = store().namespace('expiring');
      await until('the expiry', async () => (await values.count()) === 1);
      expect(await values.list()).toEqual(['keyv:lasting']);
    });

    test('a star in the name of a namespace is only a star', async () => {
      const [star, other] = ['a*', 'ab'].map((namespace) => new Keyv({ store: adapter(), namespace }));
      await Promise.all([star.set('k', 1), other.set('k', 2)]);
      await star.clear();
      expect([await star.get('k'), await other.get('k')]).toEqual([undefined, 2]);
    });
  },
  ['memory', 'native'],
);
