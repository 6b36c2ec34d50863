// Bundles a file for a target, and fails at any warning: node webpack.js TARGET ENTRY

const webpack = require('webpack');

const [target, entry] = process.argv.slice(2);
webpack(
  { mode: 'production', target, entry, output: { filename: `${target}.js` }, performance: false },
  (error, stats) => {
    if (error || stats.hasErrors() || stats.hasWarnings()) throw error ?? new Error(stats.toString('errors-warnings'));
  },
);
