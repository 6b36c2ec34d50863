// An example of the fixture: a job is run again after an error. Does the customer get two bills?
// @module-tag second-tier

import { open } from 'meshstore';
import { Cluster } from 'meshstore/testing';
import { expect, onTestFinished, test } from 'vitest';

const billNaively = (storage, order) => storage.mailbox('shop').send('billing', order);
const billOnce = (storage, order) => storage.mailbox('shop').send('billing', order, { dedupKey: order });

test.each([
  { bill: billNaively, bills: 2 },
  { bill: billOnce, bills: 1 },
])('after a lost answer, $bill.name leaves $bills', async ({ bill, bills }) => {
  const cluster = await Cluster.start();
  onTestFinished(() => cluster.stop());
  const storage = await open({ ...cluster.options, deadlineMs: 5_000 });
  onTestFinished(() => storage.close());

  await cluster.dropAnswers();
  await expect(bill(storage, 'order 17')).rejects.toHaveProperty('mayHaveApplied', true);
  await cluster.heal();
  await bill(storage, 'order 17');

  expect((await storage.mailbox('billing').status()).depth).toBe(bills);
});
