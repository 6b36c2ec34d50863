// Builds the package: code from the protos, ES modules and CommonJS from TypeScript, and the native module for this machine.
// MESHSTORE_LIBRARY names a library that cargo has built already; without it, cargo builds one.
// MESHSTORE_ARCH is the processor of that library, such as arm64, if it is not this machine's.

import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { buildSync } from 'esbuild';

const home = fileURLToPath(new URL('..', import.meta.url));

function run(command, ...parameters) {
  // On Windows npx is a batch file, which only a shell can run.
  const shell = process.platform === 'win32';
  // Standard output belongs to `npm pack`, which prints the name of the archive there.
  execFileSync(command, parameters, { cwd: home, shell, stdio: ['ignore', process.stderr, 'inherit'] });
}

function compileLibrary() {
  const flags = ['--locked', '--release', '--package=meshstore-javascript', '--message-format=json-render-diagnostics'];
  const messages = execFileSync('cargo', ['build', ...flags], {
    cwd: home,
    env: { CARGO_PROFILE_RELEASE_DEBUG: 'false', CARGO_PROFILE_RELEASE_STRIP: 'true', ...process.env },
    encoding: 'utf8',
    maxBuffer: Infinity,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const artifacts = messages
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  const { filenames } = artifacts.findLast(({ target }) => target?.name === 'meshstore_javascript');
  return filenames.find((file) => /\.(so|dylib|dll)$/.test(file));
}

/** Converts the ES modules in `dist` file by file, to `dist/cjs`. */
function convertToCommonJs() {
  const dist = join(home, 'dist');
  const files = readdirSync(dist, { recursive: true });
  buildSync({
    absWorkingDir: dist,
    entryPoints: files.filter((file) => file.endsWith('.js')),
    outdir: 'cjs',
    format: 'cjs',
    platform: 'node',
    define: { 'import.meta.url': '__filename' },
  });
  for (const file of files) if (file.endsWith('.d.ts')) copyFileSync(join(dist, file), join(dist, 'cjs', file));
  writeFileSync(join(dist, 'cjs/package.json'), JSON.stringify({ type: 'commonjs', sideEffects: false }));
}

const given = process.env.MESHSTORE_LIBRARY;
const library = given ? resolve(process.env.INIT_CWD ?? '.', given) : compileLibrary();
if (!existsSync(library)) {
  console.error(`MESHSTORE_LIBRARY names ${library}, which does not exist; unset it to let cargo build the library`);
  process.exit(1);
}

for (const built of ['dist', 'prebuilt']) rmSync(join(home, built), { recursive: true, force: true });
run('npx', '--no', 'buf', 'generate');
run('npx', '--no', 'tsc');
convertToCommonJs();
for (const licence of ['LICENSE-APACHE', 'LICENSE-MIT', 'NOTICE'])
  copyFileSync(join(home, '../..', licence), join(home, licence));
const arch = (given && process.env.MESHSTORE_ARCH) || process.arch;
mkdirSync(join(home, 'prebuilt'));
copyFileSync(library, join(home, 'prebuilt', `${process.platform}-${arch}.node`));
