// The package as users get it: packed, installed into an empty folder, and used by programs of their own.
// @module-tag second-tier

import { mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { transform } from 'esbuild';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { Cluster, run, scratch } from './support/cluster.js';
import { against, examples, promisedOutput } from './support/markdown.js';

const source = fileURLToPath(new URL('..', import.meta.url));
const home = scratch();
const at = (...parts) => join(home.path, ...parts);
let cluster;

/** Runs a program, which must end by itself and print no error. */
async function node(program, { type = 'module', cwd = home.path } = {}) {
  const { stdout, stderr } = await run(process.execPath, [`--input-type=${type}`, '--eval', program], {
    cwd,
    timeout: 60_000,
  });
  expect(stderr).toBe('');
  return stdout;
}

beforeAll(async () => {
  cluster = await Cluster.start();
  const npm = (...parameters) =>
    run('npm', [...parameters, '--ignore-scripts', '--loglevel=error'], { cwd: home.path });
  const archive = (await npm('pack', source)).stdout.trim();
  writeFileSync(at('package.json'), '{ "type": "module" }');
  await npm('install', '--prefer-offline', '--no-audit', '--no-fund', `./${archive}`);
  mkdirSync(at('node_modules/@types'));
  for (const tool of ['keyv', '@types/node']) symlinkSync(join(source, 'node_modules', tool), at('node_modules', tool));
});

afterAll(async () => {
  await cluster?.stop();
  home.remove();
});

test('every example is of a kind that a test runs, and every kind has one', () => {
  expect(new Set(examples().map(({ words }) => words.join(' ')))).toEqual(new Set(['', 'tls', 'browser']));
});

test.each(examples().filter(({ words }) => words.length === 0))(
  'the example $heading prints what it says',
  async ({ code }) => {
    expect(await node((await transform(against(cluster, code), { loader: 'ts' })).code)).toBe(promisedOutput(code));
  },
);

test.each(examples().filter(({ words }) => words.includes('tls')))(
  'the example $heading runs with TLS',
  async ({ code }) => {
    const secure = await Cluster.start({ tls: true });
    onTestFinished(() => secure.stop());
    mkdirSync(at('tls'));
    for (const file of ['tls/ca.crt', 'tls/admin.token']) writeFileSync(at(file), secure.read(file));
    expect(await node((await transform(against(secure, code), { loader: 'ts' })).code)).toBe('true\n');
  },
);

test('the types accept the examples, and refuse mistakes', async () => {
  const mistakes = `
    import { open, type Collection, type Comparison, type DocumentFilter, type FindOptions, type Stored } from 'meshstore';
    const storage = await open({ backend: 'memory' });
    const users = storage.namespace<{ age: number }>('users');
    const orders = storage.collection<{ _id?: string; total: number }>('orders');
    // @ts-expect-error
    await open({ backend: 'sqlite' });
    // @ts-expect-error
    await users.set('ada', { age: '36' });
    // @ts-expect-error
    (await storage.get<string>('k')).data.length;
    // @ts-expect-error
    const revision: number = (await users.set('ada', { age: 36 })).revision;
    // @ts-expect-error
    orders.find();
    // @ts-expect-error
    orders.find({ totl: 1 });
    // @ts-expect-error
    orders.find({ total: { $gt: '1' } });
    // @ts-expect-error
    await orders.update({}, { $set: { total: 'much' } });
    const total: number | undefined = (await orders.findOne({}, { projection: { total: 1 } }))?.total;
    (await orders.findOne({}, { projection: {} as Record<string, 1> }))?.total?.toFixed();
    orders.find({ total: { $gt: 1 } satisfies Comparison<number> });
    const totals: number[] = await orders.distinct('total', {});
    (await orders.findOne({}, { related: ['user'], sort: { total: -1 } }))?._related.user;
    // @ts-expect-error
    (await orders.findOne({}, { projection: { total: 0 } }))?.total;
    // @ts-expect-error
    (await orders.findOne({}, { projection: { _id: 1 } }))?.total;
    // @ts-expect-error
    orders.find({}, { projection: { totl: 1 } });
    // @ts-expect-error
    orders.find({ total: /1/ });
    // @ts-expect-error
    orders.aggregate([{ $lookup: {} }]);
    const generic = <T extends object>(from: Collection<T>, filter: DocumentFilter<T>, options: FindOptions): AsyncGenerator<Stored<T>, void> =>
      from.find(filter, options);`;
  const files = [mistakes, ...examples().map(({ code }) => code)].map((code, n) => {
    writeFileSync(at(`typed-${n}.ts`), code);
    return `typed-${n}.ts`;
  });
  const flags = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'es2022', '--types', 'node'];
  const checking = run(join(source, 'node_modules/.bin/tsc'), [...flags, ...files], { cwd: home.path });
  expect(
    await checking.then(
      () => '',
      ({ stdout, stderr }) => stdout + stderr,
    ),
  ).toBe('');
});

test.each(['memory', 'file', 'sqlite', 'cluster'])(
  'an open %s store neither keeps nor crashes the process',
  async (backend) => {
    const places = { memory: {}, cluster: { addresses: cluster.addresses } };
    const options = JSON.stringify({ backend, ...(places[backend] ?? { path: backend }) });
    const begin = `
    const storage = await (await import('meshstore')).open(${options});
    const values = storage.namespace();
    await storage.transactions.begin();
    await values.watch().started;
    if (storage.supportsLocks) await storage.lease(60_000);
    console.log((await storage.set('k', 1)).success);`;
    const busy = `${begin} for (let n = 0; n < 500; n += 1) values.set('k' + n, n);`;
    const inWorker = `
    const { Worker } = await import('node:worker_threads');
    const worker = new Worker(${JSON.stringify(`${busy} setTimeout(() => process.exit(), 0);`)}, { eval: true });
    await new Promise((resolve) => worker.on('exit', resolve));`;
    for (const program of [begin, `${busy} process.exit();`, inWorker]) expect(await node(program)).toBe('true\n');
  },
);

test('every entry can be required, and shares its errors and texts with the imported one', async () => {
  const program = `
    for (const entry of Object.keys(require('meshstore/package.json').exports)) require('meshstore' + entry.slice(1));
    import('meshstore').then(async ({ JsonText, MeshstoreError, NotFound, Refused }) => {
      const storage = await require('meshstore').open({ backend: 'memory' });
      const { error } = await storage.get('k');
      const classes = [MeshstoreError, NotFound, Refused, class extends NotFound {}];
      console.log(error.constructor === NotFound, ...classes.map((Class) => error instanceof Class));
      console.log((await storage.set('k', new JsonText('1'))).success);
    });`;
  expect(await node(program, { type: 'commonjs' })).toBe('false true true false false\ntrue\n');
});

test.each(Object.entries({ postgresql: 'pg', mongodb: 'mongodb', redis: 'redis' }))(
  'without its driver the backend %s says what to install',
  async (backend, driver) => {
    const options = JSON.stringify({ backend, url: `${backend}://${cluster.addresses[0]}` });
    const program = `await (await import('meshstore')).open(${options}).catch(({ message }) => console.log(message))`;
    expect(await node(program)).toContain(`run: npm install ${driver}\n`);
  },
);

test('on another platform the package says so', async () => {
  const prebuilt = at('node_modules/meshstore/prebuilt');
  const built = join(prebuilt, readdirSync(prebuilt)[0]);
  const other = join(prebuilt, 'aix-ppc64.node');
  const program =
    "await (await import('meshstore')).open({ backend: 'memory' }).catch((error) => console.log(String(error)))";
  renameSync(built, other);
  onTestFinished(() => renameSync(other, built));
  expect(await node(program)).toContain(`built for aix-ppc64, but this machine is ${process.platform}-${process.arch}`);
  writeFileSync(built, 'not a library');
  expect(await node(program)).toContain('Unavailable: the native module of meshstore cannot be loaded here');
});
