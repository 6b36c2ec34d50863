// Loads modules that must not be bundled: the native module and optional packages. Node.js only.
//
// Bundlers follow every `import`, `require` and `createRequire` that they recognise, and fail if the target is missing
// or is not JavaScript. They also move this code away from its package. So the files are resolved at run time.

import Module from 'node:module';
import { dirname, join } from 'node:path';

const requireFrom = Reflect.get(Module, 'createRequire');

/** The path of a module, as seen from this file or its bundle, or else from the working directory. */
export function resolveInstalled(specifier: string): string | undefined {
  // A CommonJS bundle has no `import.meta`.
  const here = import.meta.url ?? __filename;
  // The CommonJS build has a package.json of its own, so it finds this package only from the folder above.
  for (const origin of [here, dirname(here), join(process.cwd(), '/')]) {
    try {
      return requireFrom(origin).resolve(specifier);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'MODULE_NOT_FOUND') throw error;
    }
  }
  return undefined;
}

/** Loads a CommonJS package or a native module; `undefined` if it is not installed. */
export function requireInstalled<Exports>(specifier: string): Exports | undefined {
  const path = resolveInstalled(specifier);
  return path === undefined ? undefined : (requireFrom(path)(path) as Exports);
}
