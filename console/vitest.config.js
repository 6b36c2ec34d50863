import { defineConfig } from 'vitest/config';

import { testSettings } from '../clients/javascript/tests/support/tiers.js';

export default defineConfig({ test: testSettings(import.meta.dirname) });
