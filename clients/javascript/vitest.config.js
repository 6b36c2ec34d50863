import { defineConfig } from 'vitest/config';

import { testSettings } from './tests/support/tiers.js';

export default defineConfig({
  test: {
    ...testSettings(import.meta.dirname),
    // The built package runs as Node.js loads it, not as Vite would transform it.
    server: { deps: { external: [/\/dist\//] } },
  },
});
