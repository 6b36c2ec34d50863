// The settings of Vitest that this package and the console share. A load test or a long wait has the tag `second-tier`, on itself
// or on its file. MESHSTORE_TEST_TIER selects a tier; without it, as in a plain `npm test`, both run.

import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

const TAG = 'second-tier';

const TIERS = {
  first: { tagsFilter: [`!${TAG}`], hasTests: (source) => !source.includes(`// @module-tag ${TAG}\n`) },
  second: { tagsFilter: [TAG], hasTests: (source) => source.includes(TAG) },
};

/** By itself Vitest passes if its filters leave no test. */
const failIfNothingRan = {
  onTestRunEnd(modules) {
    const tests = modules.flatMap(({ children }) => [...children.allTests()]);
    if (tests.some((test) => test.result().state !== 'skipped')) return;
    console.error('no test has run; check MESHSTORE_TEST_TIER and the filters');
    process.exitCode = 1;
  },
};

/** The settings for the folder `tests` in `home`. */
export function testSettings(home) {
  const tier = TIERS[process.env.MESHSTORE_TEST_TIER];
  const files = readdirSync(join(home, 'tests'))
    .filter((name) => name.endsWith('.test.js'))
    .map((name) => `tests/${name}`);
  return {
    include: ['tests/*.test.js'],
    // Some files start a cluster or a browser when they are imported, even if all their tests are filtered out.
    exclude: files.filter((file) => tier && !tier.hasTests(readFileSync(join(home, file), 'utf8'))),
    tags: [{ name: TAG }],
    tagsFilter: tier?.tagsFilter,
    reporters: ['default', failIfNothingRan],
    maxWorkers: Number(process.env.MESHSTORE_TEST_JOBS || 2),
    testTimeout: 120_000,
    hookTimeout: 120_000,
  };
}
