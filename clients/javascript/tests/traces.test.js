// A node's spans belong to the span of the program that has called it.

import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { createServer } from 'node:http';

import * as native from 'meshstore';
import * as browser from 'meshstore/browser';
import { afterAll, expect, test, vi } from 'vitest';

import { Cluster, until } from './support/cluster.js';

let exported = '';
const collector = createServer((request, response) => {
  request.on('data', (part) => (exported += part.toString('hex'))).on('end', () => response.end());
}).listen(0, '127.0.0.1');
await once(collector, 'listening');
vi.stubEnv('OTEL_EXPORTER_OTLP_ENDPOINT', `http://127.0.0.1:${collector.address().port}`);
vi.stubEnv('OTEL_BSP_SCHEDULE_DELAY', '50');
vi.stubEnv('NO_PROXY', '*');
const cluster = await Cluster.start();
vi.unstubAllEnvs();
afterAll(() => cluster.stop().then(() => collector.close()));

test.for([
  ['Node.js', native, 'a1'],
  ['a browser', browser, 'b2'],
])('calls from %s are traced below the current span', async ([, { open }, byte]) => {
  const span = new AsyncLocalStorage();
  const { options } = cluster;
  const tracestate = () => `vendor=${byte},long=${'x'.repeat(250)},longer=${'x'.repeat(256)}`;
  const storage = await open({ ...options, traceparent: () => span.getStore(), tracestate });
  const values = storage.namespace('traced');
  for (const invalid of [undefined, 7, 'a\nb', '00-00']) await span.run(invalid, () => values.set('key', 1));

  const trace = byte.repeat(16);
  const parent = `${byte}0f`.repeat(4);
  await span.run(`00-${trace}-${parent}-01`, () => values.set('key', 2));
  await until('the span of the node', () => exported.includes(parent));
  expect(exported).toContain(trace);
  expect(exported).toContain(Buffer.from(`vendor=${byte},long=x`).toString('hex'));
  expect(exported).not.toContain(Buffer.from('longer=').toString('hex'));
  await storage.close();
  await expect(open({ ...options, traceparent: 'text' })).rejects.toThrow('must be a function, not a string');
});

test.for([
  ['Node.js', native, 'c3'],
  ['a browser', browser, 'd4'],
])('in %s the calls of a delivery belong to the trace of its message', async ([, { open }, byte]) => {
  const span = new AsyncLocalStorage();
  const storage = await open({ ...cluster.options, traceparent: () => span.getStore() });
  const inbox = storage.mailbox(byte);
  const [trace, ownTrace] = [byte.repeat(16), `${byte}00`.repeat(8)];
  const within = (id, work) => span.run(`00-${id}-${'1'.repeat(16)}-01`, work);
  const reply = async () => (await inbox.next()).ack({ send: [{ to: byte, content: 'reply' }] });
  const traceOfNext = async () => {
    const delivery = await inbox.next();
    await delivery.nack();
    return delivery.envelope.headers.traceparent?.split('-')[1];
  };

  await within(trace, () => inbox.send(byte, 'request'));
  await reply();
  expect(await traceOfNext()).toBe(trace);
  await within(ownTrace, reply);
  expect(await traceOfNext()).toBe(ownTrace);

  await inbox.purge();
  await inbox.send(byte, 'request', { headers: { traceparent: 'no\nheader' } });
  await reply();
  expect(new TextDecoder().decode((await inbox.next()).message.content)).toBe('reply');
  await storage.close();
});
