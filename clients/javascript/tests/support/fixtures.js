// The files that release a2701bd wrote with each backend.

import { readFileSync } from 'node:fs';

export function fixture(file) {
  return readFileSync(new URL(`../../../../tests/released/a2701bd/backends/${file}`, import.meta.url));
}

/** What the release read from its store. */
export function recordedContent(backend) {
  return JSON.parse(fixture(`expected/${backend}.json`));
}
