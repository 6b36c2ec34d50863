// The files that the releases wrote with each backend.

import { readFileSync } from 'node:fs';

export const RELEASES = ['a2701bd', '70f14f1c'];

export function fixture(release, file) {
  return readFileSync(new URL(`../../../../tests/released/${release}/backends/${file}`, import.meta.url));
}

/** What the release read from its store. */
export function recordedContent(release, backend) {
  return JSON.parse(fixture(release, `expected/${backend}.json`));
}
