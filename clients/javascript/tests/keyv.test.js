import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite';
import Keyv from 'keyv';
import { KeyvMeshstore } from 'meshstore/keyv';
import * as vitest from 'vitest';

import { onBackends } from './support/backends.js';

const { expect, test } = vitest;

onBackends(
  (store) => {
    const adapter = () => new KeyvMeshstore(store());
    keyvTestSuite(vitest, Keyv, adapter);
    keyvIteratorTests(vitest, Keyv, adapter);

    test('a star in the name of a namespace is only a star', async () => {
      const [star, other] = ['a*', 'ab'].map((namespace) => new Keyv({ store: adapter(), namespace }));
      await Promise.all([star.set('k', 1), other.set('k', 2)]);
      await star.clear();
      expect([await star.get('k'), await other.get('k')]).toEqual([undefined, 2]);
    });
  },
  ['memory', 'native'],
);
