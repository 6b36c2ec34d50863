// The Node.js side of `meshstore data generate --tables`: loads a user's modules, and describes the tables that they
// export.

import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { createJiti } from 'jiti';

import { isPlainObject } from '../input.js';
import { declarationsOf, type TableDeclaration } from './schema/declaration.js';

const MODULE = /(?<!\.(d|test|spec))\.[cm]?[jt]s$/;
const SKIPPED = /^(\..*|node_modules|__tests__)$/;

/** `paths` are absolute, and name files or directories. */
export async function describeTables(paths: readonly string[]): Promise<TableDeclaration[]> {
  const exported: unknown[] = [];
  for (const file of paths.flatMap(modulesAt)) {
    const loader = createJiti(file, { fsCache: false, tsconfigPaths: true });
    exported.push(...Object.values(await loader.import<object>(file)));
  }
  // Also look inside exported objects, as in `export default { users, posts }`.
  const grouped = exported.filter(isPlainObject).flatMap((group) => Object.values(group));
  return declarationsOf([...exported, ...grouped]);
}

function modulesAt(path: string): string[] {
  if (!statSync(path).isDirectory()) return [path];
  const names = readdirSync(path).filter((name) => !SKIPPED.test(name));
  return names
    .toSorted()
    .flatMap((name) => modulesAt(join(path, name)))
    .filter((file) => MODULE.test(file));
}
