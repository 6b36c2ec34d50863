import { afterAll, expect, test } from 'vitest';

import { Cluster } from './support/cluster.js';
import { EXPECTED, PROTOCOLS, stockCalls } from './support/stock.js';

const cluster = await Cluster.start();
afterAll(() => cluster.stop());

test.each(Object.keys(PROTOCOLS))('the stock client works with %s', async (protocol) => {
  expect(await stockCalls({ protocol, baseUrl: `http://${cluster.addresses[0]}` })).toEqual(EXPECTED);
});
