// Bundles the console into the files that a node serves.

import { basename, join } from 'node:path';

import { build } from 'esbuild';

/** Returns the contents of `app.js` and `app.css`, keyed by file name. */
export async function bundle() {
  const { outputFiles } = await build({
    absWorkingDir: join(import.meta.dirname, '..'),
    entryPoints: { app: 'src/main.tsx' },
    outdir: 'unwritten',
    write: false,
    bundle: true,
    minify: true,
    format: 'esm',
    target: ['chrome123', 'firefox120', 'safari17.5'],
    banner: { js: '/*! Generated from console/ by `npm run build`. Licences: /console/licenses.txt */' },
    legalComments: 'none',
    external: ['icon.svg'],
  });
  return new Map(outputFiles.map(({ path, text }) => [basename(path), text]));
}
