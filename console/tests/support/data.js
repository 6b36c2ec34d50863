// A cluster of three with a browser in front of it, and the steps that the tests of the Data page take there.

import { readFileSync } from 'node:fs';

import { expect } from 'vitest';

import { Cluster, launch, open } from './browser.js';

export const [cluster, browser] = await Promise.all([Cluster.start({ size: 3 }), launch()]);
export const page = await open(browser, cluster.consoles[0]);

export const meshstore = async (...words) => (await cluster.command(...words)).trimEnd();
export const eventually = (ask) => expect.poll(ask, { timeout: Number(process.env.CONSOLE_PATIENCE_MS ?? 60_000) });
export const see = (text, within = page) => within.getByText(text).first().waitFor();
export const click = (name, within = page) => within.getByRole('button', { name, exact: true }).click();
export const row = (text) => page.locator('tbody tr').filter({ hasText: text });
export const column = (number) => page.locator(`tbody td:nth-child(${number})`).allTextContents();
export const dialog = page.getByRole('dialog');
export const filter = page.getByRole('combobox', { name: 'Filter' });
export const editor = dialog.getByLabel('Content');

export async function call(method, request, address) {
  const body = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  const node = address ?? cluster.addresses[(await cluster.leader()) - 1];
  const response = await (await fetch(`http://${node}/meshstore.v1.${method}`, body)).json();
  expect(response.message).toBeUndefined();
  return response;
}

export async function fill(collection, documents, ...options) {
  await meshstore('broker', 'declare', collection, ...options);
  const texts = documents.map((one) => (typeof one === 'string' ? one : JSON.stringify(one)));
  while (texts.length > 0) await call('Broker/Insert', { collection, documentsJson: texts.splice(0, 1_000) });
}

/** Comes from another view, so that nothing of the last test is left. */
export async function visit(route) {
  await page.goto(`${cluster.consoles[0]}/#/data/nothing`);
  await see('There is no view');
  page.errors.length = 0;
  await page.goto(`${cluster.consoles[0]}/#/data/${route}`);
}

export async function find(text) {
  await filter.fill(text);
  await filter.press('Enter');
}

export async function edit(key, from, to) {
  await click('Edit', row(key));
  await editor.fill((await editor.inputValue()).replace(from, to));
}

export async function confirm(verb) {
  await click(verb, dialog);
  await dialog.waitFor({ state: 'detached' });
}

export async function chooseFile(name, content) {
  await dialog.getByLabel('File:').setInputFiles({ name, mimeType: '', buffer: Buffer.from(content) });
}

export async function downloaded(format) {
  const [file] = await Promise.all([page.waitForEvent('download'), click(`Download ${format}`)]);
  return readFileSync(await file.path(), 'utf8');
}
