// Chromium in front of a real node, and the checks that every page must pass.

import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join } from 'node:path';

import { chromium } from 'playwright-core';
import { expect, onTestFinished } from 'vitest';

import { Cluster } from '../../../clients/javascript/tests/support/cluster.js';
import { bundle } from '../../scripts/bundle.js';

export { Cluster, until } from '../../../clients/javascript/tests/support/cluster.js';

/** Text that does harm wherever it is taken for markup. */
export const HOSTILE = `<img src=x onerror="document.title='owned'">`;

export const executablePath = process.env.PATH.split(delimiter)
  .map((directory) => join(directory, 'chromium'))
  .find(existsSync);

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Starts a cluster that stops with the test. */
export async function start(options) {
  const cluster = await Cluster.start(options);
  onTestFinished(() => cluster.stop());
  return cluster;
}

export function launch() {
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
}

/**
 * Opens the console at `url` in a browser context of its own, and logs in if there is a token. `page.errors` collects the errors
 * in the browser's console. With CONSOLE_FROM_SOURCE=1 the page is bundled now, instead of being taken from the node.
 */
export async function open(browser, url, { token, ...options } = {}) {
  const viewport = { width: 1280, height: 800 };
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport, timezoneId: 'UTC', ...options });
  context.setDefaultTimeout(Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000));
  if (process.env.CONSOLE_FROM_SOURCE) {
    for (const [name, body] of await bundle()) {
      const contentType = name.endsWith('.js') ? 'text/javascript' : 'text/css';
      await context.route(`**/console/${name}`, (route) => route.fulfill({ body, contentType }));
    }
  }
  const page = await context.newPage();
  page.errors = [];
  page.on('console', (message) => message.type() === 'error' && page.errors.push(message.text()));
  page.on('pageerror', (error) => page.errors.push(error.stack));
  await page.goto(url);
  if (token) {
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Log in', exact: true }).click();
    await page.getByRole('button', { name: 'Log out' }).waitFor();
  }
  return page;
}

/**
 * Checks the page as it is: no error, no markup of users, no violation of axe's rules in light and dark, and nothing wider than
 * a phone. The browser logs each refused or failed request as an error; `failedCalls` allows those.
 */
export async function expectSound(page, { failedCalls = false } = {}) {
  await page.waitForFunction(() => !document.querySelector('.loading'));
  expect(await page.locator('img, [onerror]').count()).toBe(0);
  await page.evaluate(`window.axe || (() => { ${AXE} })(); undefined`);
  const violations = (options) =>
    page.evaluate(async (given) => {
      const found = (await window.axe.run({ ...given, preload: false })).violations;
      return found.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html.slice(0, 200)}`));
    }, options);
  const size = page.viewportSize();
  expect(await violations({})).toEqual([]);
  await page.emulateMedia({ colorScheme: 'dark' });
  expect(await violations({ runOnly: ['color-contrast'] })).toEqual([]);
  await page.setViewportSize({ width: 360, height: 740 });
  await expect.poll(() => page.evaluate(() => document.documentElement.scrollWidth), { timeout: 30_000 }).toBe(360);
  await page.setViewportSize(size);
  await page.emulateMedia({ colorScheme: 'light' });
  expect(page.errors.filter((text) => !(failedCalls && text.startsWith('Failed to load resource')))).toEqual([]);
}

/** With CONSOLE_PICTURES=DIR, saves pictures of the page there: light, dark, and on a phone. */
export async function picture(page, name) {
  const directory = process.env.CONSOLE_PICTURES;
  if (!directory) return;
  mkdirSync(directory, { recursive: true });
  // The pictures show the console as in production.
  const hint = page.getByRole('status').filter({ hasText: 'This cluster can have faults' });
  await hint.evaluateAll((notices) => notices.forEach((notice) => (notice.style.display = 'none')));
  const size = page.viewportSize();
  await page.screenshot({ path: join(directory, `${name}.png`) });
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.screenshot({ path: join(directory, `${name}-dark.png`) });
  await page.setViewportSize({ width: 360, height: 740 });
  await page.screenshot({ path: join(directory, `${name}-phone.png`), fullPage: true });
  await page.setViewportSize(size);
  await page.emulateMedia({ colorScheme: 'light' });
}
