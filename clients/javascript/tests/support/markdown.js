import { readFileSync } from 'node:fs';

/** The code blocks of a Markdown file in this language, each with the heading above it and the words after the language. */
export function codeBlocks(file, language) {
  const blocks = [];
  let heading;
  for (const [, title, label, code] of readFileSync(file, 'utf8').matchAll(/^#+ ([^\n]*)|^```([^\n]*)\n(.*?)^```/gms)) {
    heading = title ?? heading;
    const [written, ...words] = label?.split(' ') ?? [];
    if (written === language) blocks.push({ heading, words, code });
  }
  return blocks;
}

/** The examples of the README and the manual. Those for browsers are marked `ts browser`. */
export function examples() {
  const files = ['../../README.md', '../../../../docs/guides/javascript.md'];
  return files.flatMap((file) => codeBlocks(new URL(file, import.meta.url), 'ts'));
}

/** What an example prints according to the comments behind its `console.log`. */
export function promisedOutput(code) {
  return Array.from(code.matchAll(/console\.log\(.*\); \/\/ (.*)/g), ([, line]) => `${line}\n`).join('');
}

/** Replaces the addresses of `scripts/cluster up` with that of a node of the test. */
export function against({ addresses: [address] }, code) {
  return code.replaceAll(/127\.0\.0\.1:740\d/g, address);
}
