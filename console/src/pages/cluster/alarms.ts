// Alarms that need an operator's attention, each with a description and a helpful command, most severe first.

import { bytes } from '../../format';
import type { Member, Overview } from './members';
import { integerMetric, isCutOff } from '../../shell/metrics';
import { toSentence } from './sentences';

export interface Alarm {
  tone: 'bad' | 'warning' | 'plain';
  title: string;
  text: string;
  command?: string;
}

const TONES = ['bad', 'warning', 'plain'];

export function alarms({ members, bestStatus }: Overview): Alarm[] {
  const responding = members.filter(({ health }) => health !== 'silent');
  const noQuorum = quorumAlarm(members);
  const found = [
    noQuorum,
    ...members.map((member) => member.health === 'silent' && unreachableAlarm(member)),
    // Without a leader all nodes are unready for that one reason.
    ...responding.map((member) => member.health === 'unready' && !noQuorum && notReadyAlarm(member)),
    ...responding.flatMap((member) => [
      writesRefusedAlarm(member),
      divergenceAlarm(member),
      diskAlarm(member),
      verificationAlarm(member),
    ]),
    bestStatus?.backups?.alarm && {
      tone: 'bad',
      title: 'The backups need attention',
      text: `${bestStatus.backups.alarm}.`,
      command: 'meshstore backup status',
    },
    mixedVersionsAlarm(responding),
  ].filter(Boolean) as Alarm[];
  const distinct = new Map(found.map((alarm) => [alarm.title, alarm]));
  return [...distinct.values()].toSorted((one, other) => TONES.indexOf(one.tone) - TONES.indexOf(other.tone));
}

function quorumAlarm(members: Member[]): Alarm | undefined {
  const voters = members.filter(({ isVoter }) => isVoter);
  const responding = voters.filter(({ health }) => health !== 'silent');
  const needed = Math.floor(voters.length / 2) + 1;
  // If no node responds, `main.tsx` says so; it may be the browser that is cut off.
  if (responding.length === 0) return undefined;
  if (responding.length < needed) {
    return {
      tone: 'bad',
      title: 'No quorum: writes are not accepted',
      text:
        `Only ${responding.length} of ${voters.length} voters can be reached, and ${needed} are needed. ` +
        'Start the others, or check the network. If they are lost for good, begin the recovery with:',
      command: 'meshstore recover plan --help',
    };
  }
  if (responding.some(({ health }) => health !== 'unready')) return undefined;
  return {
    tone: 'bad',
    title: 'No node is ready',
    text: `${toSentence(responding[0]?.reason ?? '')} If this lasts, check the network between the nodes.`,
    command: 'meshstore status --watch',
  };
}

function unreachableAlarm({ id }: Member): Alarm {
  return {
    tone: 'bad',
    title: `Node ${id} does not respond`,
    text: 'Check its machine and the network. If it has stopped, start it again; it catches up by itself.',
    command: `meshstore serve --config cluster.toml --node ${id} --data DIRECTORY`,
  };
}

function notReadyAlarm({ id, reason = '', role, metrics }: Member): Alarm {
  // A leader that has its quorum and the right data can only be held up by its disk, or by applying entries.
  const isSlowLeader = role === 'leader' && !isCutOff(metrics) && !integerMetric(metrics, 'state_diverged');
  return {
    tone: 'warning',
    title: `Node ${id} is not ready`,
    text: toSentence(reason),
    command: isSlowLeader ? 'meshstore member transfer' : 'meshstore status --watch',
  };
}

function writesRefusedAlarm({ status, metrics }: Member): Alarm | undefined {
  if (!(status ? status.writesRefused : integerMetric(metrics, 'writes_refused'))) return undefined;
  return {
    tone: 'bad',
    title: 'Writes that grow the data are refused',
    text: `${toSentence(status?.writesRefused ?? 'too few voters have free space on their disks')} To see what takes the space:`,
    command: 'meshstore data analyze',
  };
}

function divergenceAlarm({ id, status, metrics }: Member): Alarm | undefined {
  if (!(status ? status.divergence : integerMetric(metrics, 'state_diverged'))) return undefined;
  return {
    tone: 'bad',
    title: 'The data of the nodes differs',
    text: toSentence(status?.divergence ?? `node ${id} has reported it`),
    command: 'meshstore status --hash',
  };
}

function diskAlarm({ id, disk }: Member): Alarm | undefined {
  if (!disk?.short) return undefined;
  return {
    tone: disk.full ? 'bad' : 'warning',
    title: disk.full ? `The disk of node ${id} is full` : `Node ${id} is short of disk space`,
    text:
      `${bytes(disk.freeBytes)} are free, and ${bytes(disk.neededBytes)} are needed. ` +
      'Enlarge the disk, or delete data; the alarm ends by itself.',
    command: 'meshstore data analyze',
  };
}

function verificationAlarm({ id, status }: Member): Alarm | undefined {
  if (status?.verifyingPercent === undefined) return undefined;
  return {
    tone: 'plain',
    title: `Node ${id} verifies its storage`,
    text: `It has done ${status.verifyingPercent} %, and is slower until it is finished.`,
  };
}

function mixedVersionsAlarm(members: Member[]): Alarm | undefined {
  const known = members.filter(({ version }) => version);
  if (new Set(known.map(({ version }) => version)).size < 2) return undefined;
  return {
    tone: 'plain',
    title: 'The nodes run different versions',
    text: `${toSentence(known.map(({ id, version }) => `node ${id} runs ${version}`).join(', '))} Upgrade them one by one.`,
    command: 'meshstore member list',
  };
}
