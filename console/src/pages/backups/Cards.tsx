// The cards of the Backups page: the running backup, the last backup, the schedule, and the test restore.

import type { ComponentChildren, JSX } from 'preact';

import { Badge, type Tone } from '../../components/Notice';
import { bytes, count, duration, time } from '../../format';
import type {
  BackupTrial,
  RunningBackup,
  ScheduledBackup,
  ScheduledBackups,
} from '../../generated/meshstore/v1/cluster_pb';

/** The time since `epochMs`, at least one second, since the browser's clock may lag the node's. */
function elapsedSince(epochMs: bigint): string {
  return duration(Math.max(Math.round((Date.now() - Number(epochMs)) / 1_000), 1) * 1_000);
}

interface CardProps {
  title: string;
  headline: string;
  badge?: JSX.Element;
  facts?: Record<string, ComponentChildren>;
  children?: ComponentChildren;
}

function Card({ title, headline, badge, facts, children }: CardProps): JSX.Element {
  return (
    <section class="card backup" aria-label={title}>
      <div class="row apart">
        <h2>{title}</h2>
        {badge}
      </div>
      <p class="backup-headline">{headline}</p>
      {children}
      {facts && (
        <dl class="facts">
          {Object.entries(facts).map(([name, value]) => [
            <dt key={name}>{name}</dt>,
            <dd key={`${name}:`}>{value}</dd>,
          ])}
        </dl>
      )}
    </section>
  );
}

export function RunningCard({ running }: { running: RunningBackup }): JSX.Element {
  const { atMs, bytes: written, aboutBytes } = running;
  // The total size is an estimate, so cap the progress at 99% until the backup is done.
  const share = aboutBytes > 0n ? Math.min(Number(written) / Number(aboutBytes), 0.99) : undefined;
  const headline = share === undefined ? bytes(written) : `${bytes(written)} of about ${bytes(aboutBytes)}`;
  return (
    <Card title="A backup is being made" headline={headline}>
      <progress aria-label="Progress of the backup" value={share} />
      <p class="quiet">
        It began {elapsedSince(atMs)} ago, at {time(atMs)}. Reads and writes go on meanwhile.
      </p>
    </Card>
  );
}

export function LastBackupCard({ last }: { last: ScheduledBackup | undefined }): JSX.Element {
  if (!last) {
    return (
      <Card title="Last backup" headline="None yet">
        <p class="quiet">The leader makes the first one as soon as it can.</p>
      </Card>
    );
  }
  const facts = {
    Began: time(last.atMs),
    Took: `${duration(last.tookMs)}, on node ${last.nodeId}`,
    Size: bytes(last.bytes),
    Revision: count(last.revision),
    File: <code>{last.backup}</code>,
  };
  return <Card title="Last backup" headline={`${elapsedSince(last.atMs)} ago`} facts={facts} />;
}

export function ScheduleCard({ backups }: { backups: ScheduledBackups }): JSX.Element {
  const { everyMs, last, made, failure, running } = backups;
  const dueMs = last && !failure ? Number(last.atMs + everyMs) : 0;
  const facts = {
    Next: running ? 'is being made' : dueMs > Date.now() ? time(dueMs) : 'is due',
    'Made so far': count(made),
    ...(last && { Location: <code>{locationOf(last.backup)}</code> }),
  };
  return (
    <Card
      title="Schedule"
      headline={everyMs === 86_400_000n ? 'Every day' : `Every ${duration(everyMs)}`}
      facts={facts}
    />
  );
}

export function locationOf(backup: string): string {
  return backup.slice(0, backup.lastIndexOf('/'));
}

function outcome({ problem, restored, hindered }: BackupTrial): { tone: Tone; verdict: string; meaning: string } {
  if (problem && hindered) {
    return {
      tone: 'warning',
      verdict: 'Could not be tried',
      meaning: `This says nothing about the backup: ${problem}.`,
    };
  }
  if (problem) return { tone: 'bad', verdict: 'Not restorable', meaning: `The backup is damaged: ${problem}.` };
  if (restored) {
    return {
      tone: 'good',
      verdict: 'Restored',
      meaning: 'The leader restored the backup, read all of it, and compared the totals.',
    };
  }
  return {
    tone: 'good',
    verdict: 'Unchanged',
    meaning: 'The file is as it was written. It was not restored, because no node has its key.',
  };
}

export function TrialCard({ trial }: { trial: BackupTrial | undefined }): JSX.Element {
  if (!trial) {
    return (
      <Card title="Trial restore" headline="None yet">
        <p class="quiet">
          A trial shows that a backup can be restored. <code>trial_every</code> under <code>[backup]</code> says how
          often one is made.
        </p>
      </Card>
    );
  }
  const { tone, verdict, meaning } = outcome(trial);
  const badge = <Badge tone={tone}>{verdict}</Badge>;
  const facts = { Ended: time(trial.atMs), File: <code>{trial.backup}</code> };
  return (
    <Card title="Trial restore" headline={`${elapsedSince(trial.atMs)} ago`} badge={badge} facts={facts}>
      <p>{meaning}</p>
    </Card>
  );
}
