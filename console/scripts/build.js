// Writes the bundle to the server's sources, where it is committed, so that `cargo build` needs no Node.js.
//   node scripts/build.js            write the files that have changed
//   node scripts/build.js --check    fail if one has changed

import { existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bundle } from './bundle.js';

const home = join(import.meta.dirname, '..');
const served = join(home, '../src/server/edges/console/page');

/** Matches an Apache or BSD licence notice up to its last words, since other comments may follow directly. */
const NOTICE = /^.*?(limitations under the License|SUCH DAMAGE)\./s;

/** The licence texts of all packages that the bundle may contain. */
function licenses() {
  const { packages } = JSON.parse(readFileSync(join(home, 'package-lock.json'), 'utf8'));
  const bundled = Object.entries(packages).filter(([path, { dev }]) => path && !dev);
  const texts = bundled.map(([path, { version, license }]) => {
    const file = readdirSync(join(home, path)).find((name) => /^licen[sc]e/i.test(name));
    const text = file ? readFileSync(join(home, path, file), 'utf8').trim() : sourceNotices(join(home, path));
    return `== ${path.replace('node_modules/', '')} ${version} (${license})\n\n${text}\n`;
  });
  const map = 'The outlines of the map are from Natural Earth (public domain), by way of world-atlas.\n';
  const apache = `== The Apache License 2.0\n\n${readFileSync(join(home, '../LICENSE-APACHE'), 'utf8')}`;
  return [map, ...texts, apache].join('\n');
}

/** The copyright notices at the top of the modules of a package that has no licence file. */
function sourceNotices(folder) {
  const modules = readdirSync(folder, { recursive: true }).filter((name) => name.endsWith('.js'));
  const heads = modules.map((name) => /^\/\/ Copyright.*\n(\/\/.*\n)*/.exec(readFileSync(join(folder, name), 'utf8')));
  const notices = heads.flatMap((head) => head?.[0].match(NOTICE)?.[0].replaceAll(/^\/\/ ?/gm, '') ?? []);
  if (notices.length === 0) throw new Error(`${folder} has neither a licence file nor a copyright notice`);
  return [...new Set(notices)].toSorted().join('\n\n');
}

for (const [name, text] of [...(await bundle()), ['licenses.txt', licenses()]]) {
  const path = join(served, name);
  if (existsSync(path) && readFileSync(path, 'utf8') === text) continue;
  if (process.argv.includes('--check')) {
    console.error(
      `src/server/edges/console/page/${name} does not match console/src; update it: cd console && npm run build`,
    );
    process.exit(1);
  }
  writeFileSync(path, text);
}
