// One member of the cluster: its role, its health, and its positions in the Raft log.

import type { JSX } from 'preact';

import { Badge, type Tone } from '../../components/Notice';
import { bytes, count, pluralize, time } from '../../format';
import { Fact } from './Fact';
import type { Health, Member } from './members';
import { capitalize } from './sentences';

const HEALTH: Record<Health, [Tone, string]> = {
  asking: ['plain', 'Asking…'],
  ready: ['good', 'Ready'],
  unready: ['warning', 'Not ready'],
  indirect: ['good', 'Responds to the leader'],
  silent: ['bad', 'Does not respond'],
};

const POSITIONS = [
  ['last', 'Last entry'],
  ['committed', 'Committed'],
  ['applied', 'Applied'],
  ['flushed', 'Flushed'],
] as const;

function formatOrDash<T>(value: T | undefined, format: (value: T) => string): string {
  return value === undefined ? '–' : format(value);
}

function subtitle({ health, lastSeenAtMs, address }: Member): string {
  const remark = {
    silent: lastSeenAtMs && `last heard at ${time(lastSeenAtMs).slice(-8)}`,
    indirect: 'out of this browser’s reach',
  }[health as string];
  return [address, remark].filter(Boolean).join(' · ');
}

export function NodeCard({ member }: { member: Member }): JSX.Element {
  const { id, health, disk, lag, log } = member;
  const [tone, state] = HEALTH[health];
  const role = health === 'silent' ? undefined : member.role;
  return (
    <section class={`card member ${health} ${role === 'leader' ? 'leads' : ''}`} aria-label={`Node ${id}`}>
      <header>
        <span class="member-mark" aria-hidden="true">
          {health === 'silent' ? '✕' : role === 'leader' ? '★' : id}
        </span>
        <div>
          <div class="row apart">
            <h2>
              Node {id} {role && <span class="heading-aside">{capitalize(role)}</span>}
            </h2>
            <Badge tone={tone}>{state}</Badge>
          </div>
          <p class="quiet">{subtitle(member)}</p>
        </div>
      </header>
      <dl class="member-gauges">
        <Fact name="Lag">{formatOrDash(lag, (entries) => pluralize(entries, 'entry', 'entries'))}</Fact>
        <Fact name="Memory">{formatOrDash(member.memoryBytes, bytes)}</Fact>
        <Fact name="Disk free">
          {formatOrDash(disk?.freeBytes, bytes)}{' '}
          {disk?.short && <Badge tone={disk.full ? 'bad' : 'warning'}>{disk.full ? 'full' : 'short'}</Badge>}
        </Fact>
      </dl>
      <dl class="member-log">
        {POSITIONS.map(([position, name]) => (
          <Fact key={position} name={name}>
            {formatOrDash(log[position], count)}
          </Fact>
        ))}
      </dl>
    </section>
  );
}
