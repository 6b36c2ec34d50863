// The fixture passes every fault on. What the faults do is tested with the command.

import { existsSync } from 'node:fs';

import { open } from 'meshstore';
import { Cluster } from 'meshstore/testing';
import { expect, onTestFinished, test, vi } from 'vitest';

test('every fault reaches the cluster', async () => {
  const cluster = await Cluster.start({ tls: true, settings: { 'storage.engine': 'memory' } });
  onTestFinished(() => cluster.stop());
  expect(await cluster.add()).toBe(4);
  await cluster.remove(4);
  const old = await cluster.leader();
  await cluster.partition(old);
  expect(await cluster.leader()).not.toBe(old);
  await cluster.partition(1, 2, 3);
  await cluster.partitionOneWay([1, 2], 'clients');
  for (const fault of ['pause', 'resume', 'kill', 'fillDisk', 'restart']) await cluster[fault](1);
  for (const fault of ['delay', 'slowDisk', 'lag']) await cluster[fault](2, 20);
  await cluster.skew(3, -60_000);
  await cluster.dropAnswers(3, 50);
  await cluster.heal();
  const storage = await open({ ...cluster.options, deadlineMs: 60_000 });
  await cluster.chaos(7, () => storage.mailbox('a').send('b', 'hello'));
  await storage.close();

  const { timeline } = JSON.parse(await cluster.run('timeline', '--json'));
  expect(timeline.flatMap(({ command }) => command ?? []).join('; ')).toContain(
    'partition 1 2 3; partition 1,2 clients --one-way; pause 1; resume 1; kill 1; fill-disk 1; restart 1; delay 2 20ms; ' +
      'slow-disk 2 20ms; lag 2 20ms; skew 3 -1m; drop-answers 3 --percent 50; heal; chaos --seed 7',
  );
  await expect(cluster.kill(9)).rejects.toThrow('"9" names no node');
  await cluster.stop();
  expect(existsSync(cluster.directory)).toBe(false);
});

test('a cluster that cannot start says why', async () => {
  await expect(Cluster.start({ size: 3 })).rejects.toThrow('size');
  await expect(Cluster.start({ load: ['nowhere.yaml'] })).rejects.toThrow('meshstore dev: --load nowhere.yaml');
  vi.stubEnv('MESHSTORE_BINARY', '/nowhere');
  onTestFinished(() => void vi.unstubAllEnvs());
  await expect(Cluster.start()).rejects.toThrow('set MESHSTORE_BINARY');
});
