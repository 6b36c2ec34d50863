// The history of an item on the Data page.

import { afterAll, expect, test } from 'vitest';

import { HOSTILE, expectSound, picture } from './support/browser.js';
import { browser, click, cluster, confirm, dialog, meshstore, page, row, see, visit } from './support/data.js';

afterAll(() => Promise.all([browser.close(), cluster.stop()]));

test('an item says how to keep its history, and then shows its changes page by page', async () => {
  await meshstore('config', 'save', 'timeout', '0');
  await visit('configuration');
  await click('History', row('timeout'));
  await see('meshstore history keep config', dialog);
  await confirm('Close');

  await meshstore('history', 'keep', 'config');
  for (let seconds = 1; seconds < 10; seconds++) await meshstore('config', 'save', 'timeout', String(seconds));
  await meshstore('config', 'delete', 'timeout');
  await meshstore('config', 'save', 'timeout', JSON.stringify(HOSTILE));
  await visit('configuration');
  await click('History', row('timeout'));
  await see('Deleted', dialog.getByRole('article').nth(1));
  expect(await dialog.locator('pre').allTextContents()).toEqual([JSON.stringify(HOSTILE), ...'98765432']);
  await expectSound(page);
  await picture(page, 'data-history');
  await click('Next', dialog);
  await see(/^1$/, dialog);
});
