// Fault injection buttons for a `meshstore dev` cluster, and the latest events of its timeline.

import type { JSX } from 'preact';

import { Badge, Notice } from '../../components/Notice';
import { useObservable } from '../../shell/observable';
import { currentRoute } from '../../shell/route';
import { useSupervisor, type DevNode, type Request, type Supervisor } from './supervisor';

const SHOWN_EVENTS = 4;

export function Faults({ supervisorUrl }: { supervisorUrl: string }): JSX.Element {
  // The URL that `meshstore dev` prints contains the access key. Store it for when the user returns from another page.
  const given = useObservable(currentRoute).query.get('key');
  if (given) sessionStorage.setItem(supervisorUrl, given);
  const key = sessionStorage.getItem(supervisorUrl);
  if (key) return <Panel supervisorUrl={supervisorUrl} accessKey={key} />;
  return (
    <Notice tone="plain" title="This cluster can have faults" command="meshstore dev status">
      For the buttons, open the console at the address that this command prints.
    </Notice>
  );
}

function Panel({ supervisorUrl, accessKey }: { supervisorUrl: string; accessKey: string }): JSX.Element {
  const { status, error, send } = useSupervisor(supervisorUrl, accessKey);
  const seed = status?.chaos_seed ?? undefined;
  return (
    <section class="card faults" aria-label="Faults">
      <div class="row apart">
        <h2>Faults {seed !== undefined && <span class="heading-aside">by the schedule of seed {seed}</span>}</h2>
        <div class="row">
          <button onClick={() => send(partition('leader'))}>Partition the leader</button>
          <button
            disabled={seed !== undefined}
            onClick={() => send({ chaos: { seed: Math.floor(Math.random() * 1e6), faults: [] } })}
          >
            Chaos
          </button>
          <button onClick={() => send({ add: {} })}>Add a node</button>
          <button class="primary" onClick={() => send('heal')}>
            Heal
          </button>
        </div>
      </div>
      {status?.nodes.map((node) => (
        <NodeFaults key={node.id} node={node} send={send} />
      ))}
      {error && <Notice tone="bad" title={error} />}
      <div class="timeline quiet" role="log" aria-label="Timeline">
        {status?.timeline.slice(-SHOWN_EVENTS).map(({ at_ms, what }) => (
          <p key={`${at_ms} ${what}`}>
            <span>{(at_ms / 1_000).toFixed(1)} s</span> {what}
          </p>
        ))}
      </div>
    </section>
  );
}

function NodeFaults({ node, send }: { node: DevNode; send: Supervisor['send'] }): JSX.Element {
  const isStopped = node.state === 'down' || node.state === 'paused';
  return (
    <div class="row" role="group" aria-label={`Faults of node ${node.id}`}>
      <strong>Node {node.id}</strong>
      {Object.entries(requestsFor(node)).map(([label, request], index) => (
        <button key={index} disabled={!request} onClick={() => request && send(request)}>
          {label}
        </button>
      ))}
      {isStopped && <Badge tone="bad">{node.state}</Badge>}
      {node.faults.map((fault) => (
        <Badge key={fault} tone="warning">
          {fault}
        </Badge>
      ))}
    </div>
  );
}

/** The requests for a node, keyed by button label; `undefined` where one does not apply in the node's state. */
function requestsFor({ id, state }: DevNode): Record<string, Request | undefined> {
  const nodes = String(id);
  const inject = (fault: string, more = {}): Request => ({ inject: { [fault]: { nodes, ...more } } });
  const ifRunning = (request: Request): Request | undefined => (state === 'down' ? undefined : request);
  return {
    Kill: ifRunning(inject('kill')),
    ...(state === 'paused' ? { Resume: { resume: { nodes } } } : { Pause: ifRunning(inject('pause')) }),
    Restart: inject('restart'),
    Partition: partition(nodes),
    Delay: inject('delay', { ms: 100 }),
    Skew: inject('skew', { ms: 600_000 }),
    'Slow disk': inject('slow-disk', { ms: 100 }),
    'Fill disk': inject('fill-disk'),
    Lag: inject('lag', { ms: 1_000 }),
    'Drop answers': inject('drop-answers', { percent: 50 }),
    Remove: { remove: { node: nodes } },
  };
}

function partition(group: string): Request {
  return { inject: { partition: { groups: [group], one_way: false } } };
}
