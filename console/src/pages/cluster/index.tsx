// The Cluster page: overall health, alarms with their remedies, the state of each node, and the request traffic.

import './cluster.css';

import type { JSX } from 'preact';

import { Badge, Notice } from '../../components/Notice';
import { bytes, count } from '../../format';
import { Cluster, type StatusResponse } from '../../generated/meshstore/v1/cluster_pb';
import { client } from '../../shell/api';
import { currentNode } from '../../shell/nodes';
import { useObservable } from '../../shell/observable';
import { useRead } from '../../shell/read';
import { alarms, type Alarm } from './alarms';
import { Fact } from './Fact';
import { Faults } from './Faults';
import { overview, type Member } from './members';
import { NodeCard } from './NodeCard';
import { isBalanced, useProbes } from './probes';
import { Traffic } from './Traffic';

export function ClusterPage(): JSX.Element {
  const node = useObservable(currentNode);
  const memberList = useRead((call) => client(Cluster).listMembers({}, { ...call, timeoutMs: 5_000 }), [], {
    everyMs: 1_000,
  });
  const cluster = overview(useProbes(), memberList, node?.consoles.map(({ nodeId }) => nodeId) ?? []);
  const activeAlarms = alarms(cluster);
  const isBehindBalancer = useObservable(isBalanced);
  // Nodes that refuse this page would look dead. `main.tsx` leads to one of them.
  if (node?.alternative) return <h1>Cluster</h1>;
  return (
    <>
      <div class="row apart">
        <div class="row">
          <h1>Cluster</h1>
          <Summary members={cluster.members} activeAlarms={activeAlarms} />
        </div>
        <Totals status={cluster.bestStatus} />
      </div>
      <div class="grid">
        {cluster.members.map((member) => (
          <NodeCard key={member.id} member={member} />
        ))}
      </div>
      {node?.supervisorUrl && <Faults supervisorUrl={node.supervisorUrl} />}
      {activeAlarms.length > 0 && (
        <section class="grid alarms" aria-label="Alarms">
          {activeAlarms.map(({ text, ...alarm }) => (
            <Notice key={alarm.title} {...alarm}>
              {text}
            </Notice>
          ))}
        </section>
      )}
      {isBehindBalancer ? (
        <p class="quiet">
          A load balancer hides which node responds, so rates and memory are not shown. They need sticky sessions, or
          the address of a node.
        </p>
      ) : (
        <Traffic />
      )}
    </>
  );
}

function Summary({ members, activeAlarms }: { members: Member[]; activeAlarms: Alarm[] }): JSX.Element {
  if (members.some(({ health }) => health === 'asking')) return <span class="quiet loading">Asking the nodes…</span>;
  const responding = members.filter(({ health }) => health !== 'silent').length;
  const worst = activeAlarms.find(({ tone }) => tone !== 'plain');
  const nodes = members.length === 1 ? 'node responds' : 'nodes respond';
  return (
    <span class="row cluster-health">
      <Badge tone={worst?.tone ?? 'good'}>{worst ? 'Needs attention' : 'Healthy'}</Badge>
      <span class="quiet">
        {responding} of {members.length} {nodes}
      </span>
    </span>
  );
}

function Totals({ status }: { status: StatusResponse | undefined }): JSX.Element {
  const total = (of: 'records' | 'bytes'): bigint => (status?.keyspaces ?? []).reduce((sum, one) => sum + one[of], 0n);
  // Without `read cluster` a status has no sizes.
  const hasSizes = !status || status.keyspaces.length > 0;
  const facts = {
    ...(hasSizes && { Records: count(total('records')), Size: bytes(total('bytes')) }),
    Revision: count(status?.revision ?? 0),
    Term: count(status?.term ?? 0),
    Version: status?.version,
  };
  return (
    <dl class={`cluster-totals ${status ? '' : 'loading'}`}>
      {Object.entries(facts).map(([name, value]) => (
        <Fact key={name} name={name}>
          {status ? value : '–'}
        </Fact>
      ))}
    </dl>
  );
}
