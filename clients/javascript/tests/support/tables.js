import { afterAll, beforeAll, onTestFinished } from 'vitest';

import { database } from '../../dist/data.js';
import { open } from '../../dist/node.js';
import { Cluster } from './cluster.js';

/** Call it in a suite. The function that it returns gives a test these tables, new and empty. */
export function databases(backend) {
  let cluster;
  let opened = 0;
  beforeAll(async () => {
    if (backend === 'cluster') cluster = await Cluster.start();
  });
  afterAll(() => cluster?.stop());
  return async (tables) => {
    opened += 1;
    const storage = await open({ backend, ...cluster?.options, service: `test${opened}` });
    onTestFinished(() => storage.close());
    const db = database(storage);
    await db.createTables(tables);
    return { db, storage };
  };
}
