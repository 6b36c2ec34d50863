import general from '../../vitest.config.js';

export default { test: { ...general.test, include: ['tests/databases/*.test.js'] } };
