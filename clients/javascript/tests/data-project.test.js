// meshstore/data in a user's project: the compiler, `meshstore data generate --tables`, and the guide.

import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, test } from 'vitest';

import { Cluster, run } from './support/cluster.js';
import { against, codeBlocks } from './support/markdown.js';

const source = fileURLToPath(new URL('..', import.meta.url));
const guide = join(source, '../../docs/guides/tables.md');
const IMPORT = "import * as d from 'meshstore/data';";
let cluster;

function write(file, text) {
  const path = join(cluster.directory, file);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

/** Returns the compiler's complaints. */
async function compile(file) {
  const flags = ['--strict', '--declaration', '--module', 'nodenext', '--target', 'es2022'];
  const compiling = run(join(source, 'node_modules/.bin/tsc'), [...flags, file], { cwd: cluster.directory });
  const { stdout, stderr } = await compiling.catch((error) => error);
  return stdout + stderr;
}

/** The commands of a service whose files are in the directory of its name. */
function project(service) {
  const data = (...words) => cluster.command('data', ...words, '--service', service, '--dir', `${service}/migrations`);
  return { data, generate: (...more) => data('generate', 'next', '--tables', `${service}/models`, ...more) };
}

beforeAll(async () => {
  cluster = await Cluster.start();
  mkdirSync(join(cluster.directory, 'node_modules'));
  symlinkSync(source, join(cluster.directory, 'node_modules/meshstore'));
});

afterAll(() => cluster?.stop());

test('results have their types, and mistakes do not compile', async () => {
  write('types.mts', readFileSync(join(source, 'tests/fixtures/data-types.ts')));
  expect(await compile('types.mts')).toBe('');
});

test('the guide compiles, and prints what it says', { tags: 'second-tier' }, async () => {
  const examples = codeBlocks(guide, 'ts').map(({ code }) => code);
  write('src/schema.ts', examples[0]);
  for (const line of codeBlocks(guide, 'sh')[0].code.trim().split('\n')) {
    await cluster.command(...line.replace(/ +#.*/, '').split(' ').slice(1));
  }
  const program = against(cluster, examples.join('\n'));
  write('guide.mts', program);
  expect(await compile('guide.mts')).toBe('');
  const { stdout } = await run(process.execPath, ['guide.mjs'], { cwd: cluster.directory });
  expect(stdout.trim().split('\n')).toEqual(program.match(/(?<=console\.log\(.*; \/\/ ).*/g));
});

test(
  'tables change through migrations, and their defaults hold for other clients',
  { tags: 'second-tier' },
  async () => {
    const { data, generate } = project('club');
    const members = (columns) =>
      write(
        'club/models/people/members.ts',
        `${IMPORT}
      import { id } from '@/shared';
      import { teams } from '../teams.js';
      export const members = d.pgTable('members', { id, team: d.uuid().references(() => teams.id), ${columns} });`,
      );
    write('club/tsconfig.json', '{ "compilerOptions": { "paths": { "@/*": ["./*"] } } }');
    write('club/shared.ts', `${IMPORT} export const id = d.uuid().primaryKey().defaultRandom();`);
    write('club/models/teams.test.ts', 'throw new Error("is not loaded");');
    write(
      'club/models/teams.ts',
      `${IMPORT}
    import { id } from '../shared';
    import { members } from './people/members';
    enum Name { Teams = 'teams' }
    console.log('is no part of the answer');
    setInterval(() => {}, 1000);
    export const teams = d.pgTable(Name.Teams, {
      id,
      captain: d.uuid().references((): d.AnyPgColumn => members.id, { onDelete: 'set null' }),
      fee: d.numeric({ precision: 30, scale: 2 }).default('12345678901234567890.10'),
    }, (team) => [d.unique().on(team.captain, team.fee.desc()), d.check('paid', d.gt(team.fee, '0.50'))]);`,
    );
    members('mail: d.text().unique(), joined: d.timestamp().defaultNow(), seen: d.timestamp()');
    // The tables refer to each other, so one of the references is added by a second migration.
    expect(JSON.parse(await generate('--json')).files).toHaveLength(2);
    await data('migrate');
    expect(await generate()).toContain('nothing to do');

    const stored = async (table) => cluster.command('doc', 'find', `club.${table}`, '{}', '--json');
    await cluster.command('doc', 'insert', 'club.members', '{"mail": "ida@example.org"}');
    await cluster.command('doc', 'insert', 'club.teams', '{}');
    expect(await stored('teams')).toContain('12345678901234567890.10');
    expect(await stored('members')).toMatch(/"id": ?"[\da-f-]{36}".*"joined": ?"\d{4}-/s);

    members(`email: d.text().unique(), joined: d.timestamp().defaultNow(),
    seen: d.timestamp().notNull().defaultNow(), paid: d.date().notNull().defaultNow()`);
    await expect(data('check', '--tables', 'club/models')).rejects.toMatchObject({
      code: 5,
      stdout: expect.stringContaining('club.members'),
    });
    await expect(generate()).rejects.toThrow('--fill members.seen=VALUE');
    await expect(generate()).rejects.toThrow('--rename members.mail=email');
    await generate('--rename', 'members.mail=email', '--fill', 'members.seen=2020-01-01T00:00:00Z');
    await data('migrate');
    await data('check', '--tables', 'club/models/teams.ts', '--tables', 'club/models/people');
    const migrated = await stored('members');
    for (const field of [/"email": ?"ida@/, /"seen": ?"2020-/, /"paid": ?"\d{4}-/]) expect(migrated).toMatch(field);

    write('club/other.ts', `${IMPORT} export default { log: d.pgTable('log', { line: d.text() }) };`);
    const drop = (...more) => data('generate', 'drop', '--tables', 'club/other.ts', ...more);
    await expect(drop()).rejects.toThrow('--drop members');
    await drop('--drop', 'members', '--drop', 'teams');
    await expect(data('migrate')).rejects.toThrow('add --confirm');
    expect(await stored('members')).toContain('ida@');
    await data('migrate', '--confirm');
    await expect(stored('teams')).rejects.toThrow('not found');
    await cluster.command('data', 'rollback', '--to', '0', '--confirm', '--service', 'club');
  },
);

test.each([
  ['export const nothing = 1;', 'there are none'],
  ['export const = ;', 'models/a.ts'],
  ['process.exit(0);', 'node ended before'],
  ["export const a = d.pgTable('a', { id: d.serial() });", 'does not support serial'],
  ["export const a = d.pgTable('a', { b: d.varchar({ length: 1 }).default('long') });", 'table a: invalid'],
  ["export const a = d.pgTable('a', {}), b = d.pgTable('a', { b: d.text() });", 'two different tables'],
])('no migration is made of: %s', { tags: 'second-tier' }, async (code, message) => {
  write('broken/models/a.ts', `${IMPORT} ${code}`);
  await expect(project('broken').generate()).rejects.toMatchObject({
    code: 2,
    stderr: expect.stringContaining(message),
  });
  expect(existsSync(join(cluster.directory, 'broken/migrations'))).toBe(false);
});
