import general from '../../vitest.config.js';

// This suite runs as a whole, in any tier. One test waits for minutes, until old records are swept.
export default {
  test: { ...general.test, include: ['tests/databases/*.test.js'], tagsFilter: undefined, testTimeout: 300_000 },
};
