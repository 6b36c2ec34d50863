// The other end of `tests/contract/storage/javascript.rs`: makes the calls that it reads, a line of JSON each, with the package.
//
//   node child.js ENTRY OPTIONS
//
// OPTIONS are those of `open`. With `{ "server": "redis" }` instead, it starts such a server and opens a store in it.

import { createInterface } from 'node:readline';

const [entry, options] = process.argv.slice(2);
const { JsonText, open } = await import(entry);
const given = JSON.parse(options);
const server = given.server && (await (await import('../support/databases.js')).SERVERS[given.server].start());
// Also after an uncaught error: the signal is sent before `stop` first waits.
process.on('exit', () => server?.stop());
const storage = await open(server?.newStore() ?? given);

const HANDLES = {
  values: ({ namespace, transactionId }) => storage.namespace(namespace || 'default', { transactionId, raw: true }),
  namespaces: ({ transactionId }) => storage.namespaces({ transactionId, raw: true }),
  transactions: () => storage.transactions,
};

function revived(_, value) {
  if (value?.$json !== undefined) return new JsonText(value.$json);
  if (value?.$bytes !== undefined) return Buffer.from(value.$bytes, 'base64');
  if (value?.$bigint !== undefined) return BigInt(value.$bigint);
  return value ?? undefined;
}

function written(name) {
  // The second argument has passed through `toJSON` already.
  const value = this[name];
  if (value instanceof Date) return value.getTime();
  if (value instanceof JsonText) return { $json: value.text };
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString('base64') };
  return typeof value === 'bigint' ? { $bigint: String(value) } : value;
}

async function outcomeOf({ on, method, parameters }) {
  try {
    return { result: await HANDLES[on.handle](on)[method](...parameters) };
  } catch ({ name, message, details }) {
    return { error: { class: name, message, ...details } };
  }
}

console.log(JSON.stringify(storage));
for await (const line of createInterface({ input: process.stdin })) {
  const call = JSON.parse(line, revived);
  void outcomeOf(call).then((outcome) => console.log(JSON.stringify({ id: call.id, ...outcome }, written)));
}
await storage.close();
await server?.stop();
