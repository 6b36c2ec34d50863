// The Backups page: the status of scheduled backups, and CLI commands for all other backup tasks.

import './backups.css';

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { pluralize, shellQuote, time } from '../../format';
import { Cluster, type ScheduledBackups, type StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { client } from '../../shell/api';
import { currentNode } from '../../shell/nodes';
import { useRead } from '../../shell/read';
import { statusAt } from '../cluster/probes';
import { LastBackupCard, RunningCard, ScheduleCard, TrialCard, locationOf } from './Cards';

const EXAMPLE = `[backup]
place = "/var/backups/mesh"  # or s3://BUCKET/PREFIX
every_s = 86400              # one a day
trial_every = 7              # test-restore every seventh backup`;

/** Every node knows the results of past backups, but only the leader knows about a running one. */
async function statusOfLeader(call: { signal: AbortSignal }): Promise<StatusResponse> {
  const own = await client(Cluster).status({}, call);
  const leader = currentNode.value?.consoles.find(({ nodeId }) => nodeId === String(own.leaderId));
  if (!leader || own.role === 'leader') return own;
  return (await statusAt(leader.url, 1_000).catch(() => undefined)) ?? own;
}

export function BackupsPage(): JSX.Element {
  const read = useRead(statusOfLeader, [], { everyMs: 1_000 });
  return (
    <>
      <h1>Backups</h1>
      <Loaded read={read}>
        {({ backups }) => (
          <>
            {backups ? <Scheduled backups={backups} /> : <Unscheduled />}
            <Commands location={backups?.last ? shellQuote(locationOf(backups.last.backup)) : 'LOCATION'} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Scheduled({ backups }: { backups: ScheduledBackups }): JSX.Element {
  const { alarm, failure, running } = backups;
  return (
    <>
      {alarm && (
        <Notice tone="bad" title="The backups need attention" command="meshstore backup status">
          {alarm}.
        </Notice>
      )}
      {failure && (
        <Notice tone="warning" title={`${pluralize(failure.times, 'attempt')} failed`}>
          At {time(failure.atMs)}, on node {String(failure.nodeId)}: {failure.reason}. The leader tries again.
        </Notice>
      )}
      {running && <RunningCard running={running} />}
      <div class="grid">
        <LastBackupCard last={backups.last} />
        <ScheduleCard backups={backups} />
        <TrialCard trial={backups.trial} />
      </div>
    </>
  );
}

function Unscheduled(): JSX.Element {
  return (
    <section class="card backup" aria-label="Schedule">
      <p class="backup-headline">No scheduled backups yet</p>
      <p>
        Replication does not bring back what somebody has deleted. To schedule backups, add this to{' '}
        <code>cluster.toml</code> on every node, and restart them one by one:
      </p>
      <pre class="command">{EXAMPLE}</pre>
    </section>
  );
}

function Commands({ location }: { location: string }): JSX.Element {
  const commands = {
    'Make one now': `create ${location}`,
    'List them': `list ${location}`,
    'Check that the newest can be restored': `verify ${location} --restore`,
    'Restore one collection under a new name': `extract ${location} --collection NAME --to NEW-NAME`,
    'Start a new cluster, if this one is lost': `restore ${location} --config cluster.toml --node 1 --data DIRECTORY`,
  };
  return (
    <section class="card backup" aria-label="Commands">
      <h2>From the command line</h2>
      <dl class="backup-commands">
        {Object.entries(commands).map(([purpose, command]) => (
          <div key={purpose}>
            <dt>{purpose}</dt>
            <dd>
              <code class="command">meshstore backup {command}</code>
            </dd>
          </div>
        ))}
      </dl>
      <p class="quiet">
        A location is a directory, which is local to each node, or an object store:{' '}
        <code>s3://BUCKET/PREFIX?endpoint=URL</code>. Encrypted backups need <code>--identity KEY-FILE</code>.
      </p>
    </section>
  );
}
