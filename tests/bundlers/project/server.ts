// A program that needs the native module, and two entries of the package. Every build of it prints the same.

import Keyv from 'keyv';
import { NotFound, open } from 'meshstore';
import { KeyvMeshstore } from 'meshstore/keyv';

async function main(): Promise<void> {
  const storage = await open({ backend: 'memory' });
  const times = storage.namespace<Date>('times');
  await times.set('start', new Date(0));
  const cache = new Keyv<string>({ store: new KeyvMeshstore(storage) });
  await cache.set('word', 'cached');
  const { error } = await storage.get('nothing');
  console.log(`${(await times.get('start')).getUTCFullYear()} ${await cache.get('word')} ${error instanceof NotFound}`);
  await storage.close();
}

main().catch((error: unknown) => console.log(String(error)));
