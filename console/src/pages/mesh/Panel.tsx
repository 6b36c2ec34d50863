// The panel beside the map: the selection, else the past change that is shown, else an overview of the mesh.

import type { JSX } from 'preact';
import { useEffect, useRef } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Tabs } from '../../components/Tabs';
import { count, pluralize, shellQuote, time } from '../../format';
import { hrefWithQuery } from '../../shell/route';
import { Figures, LinkList, details } from './Details';
import { Differences } from './Differences';
import { causeOf, type Step } from './history';
import { withoutAbsent, type Link } from './network';
import { Backlogs, Engines, Services } from './Observations';
import { PathForm } from './PathForm';
import { SELECTION_PARAMETERS, type Scene } from './scene';
import { NodeLinks } from './widgets';

export function Panel({ scene, query }: { scene: Scene; query: URLSearchParams }): JSX.Element {
  const selectionKey = SELECTION_PARAMETERS.map((kind) => query.get(kind)).join();
  const panel = useRef<HTMLElement>(null);
  const last = useRef(selectionKey);
  // Move the focus here: a selection made in a table appears in this panel, perhaps off screen, and a link in the panel
  // disappears when clicked.
  useEffect(() => {
    const isOnMap = document.activeElement?.closest('.mesh-chart, .mesh-time');
    if (last.current !== selectionKey && !isOnMap) panel.current?.focus();
    last.current = selectionKey;
    panel.current?.scrollTo(0, 0);
  }, [selectionKey]);
  return (
    <section ref={panel} class="mesh-panel" aria-label="Details" tabIndex={0}>
      {details(scene) ?? (scene.step ? <PastChange scene={scene} step={scene.step} /> : <Overview scene={scene} />)}
    </section>
  );
}

function PastChange({ scene, step }: { scene: Scene; step: Step }): JSX.Element {
  const mesh = scene.now.meshes.get(scene.meshId)?.meshName;
  const tabs = [
    { title: 'This change', href: hrefWithQuery({ against: undefined }), isCurrent: !scene.comparesWithNow },
    { title: 'Changed since', href: hrefWithQuery({ against: 'now' }), isCurrent: scene.comparesWithNow },
  ];
  return (
    <>
      <div class="heading">
        <p class="kind">{time(step.atMs)}</p>
        <h2>Revision {String(step.revision)}</h2>
      </div>
      <p>
        <strong>{step.author}</strong> {causeOf(step)}.
      </p>
      {step.reason && <blockquote>{step.reason}</blockquote>}
      <Tabs label="Comparison" tabs={tabs} />
      <Differences key={step.revision} differences={scene.network.differences} />
      {mesh && step !== scene.steps.at(-1) && (
        <section>
          <p class="quiet">This takes the mesh back to here:</p>
          <code class="command">
            meshstore mesh rollback {String(step.revision)} --mesh {shellQuote(mesh)}
          </code>
        </section>
      )}
    </>
  );
}

function Overview({ scene }: { scene: Scene }): JSX.Element {
  const { network, loads, routingTable } = scene;
  const nodes = withoutAbsent(network.nodes);
  const links = withoutAbsent(network.links);
  const load = ({ id }: Link): number => loads.byLink.get(id) ?? 0;
  const busiest = links.filter(load).toSorted((one, other) => load(other) - load(one));
  const failed = nodes.filter(({ id }) => scene.reports.get(id)?.failure);
  const figures = { Nodes: count(nodes.length), Routes: count(links.length), Regions: count(network.regions.length) };
  return (
    <>
      <Figures figures={figures} />
      {scene.pendingStep && (
        <section>
          <h2>What waits to be confirmed</h2>
          <Differences differences={network.differences} />
        </section>
      )}
      <Engines scene={scene} />
      <Backlogs scene={scene} />
      <Services scene={scene} />
      <PathForm scene={scene} />
      {nodes.length > 0 && (
        <section>
          <h2>Applied revisions</h2>
          <Loaded read={scene.applied}>{({ revision }) => <Rollout scene={scene} revision={revision} />}</Loaded>
          {failed.length > 0 && (
            <p class="small">
              Could not apply a revision: <NodeLinks nodes={failed} limit={5} />
            </p>
          )}
        </section>
      )}
      <section>
        <h2>Busiest routes</h2>
        <Loaded read={routingTable}>
          {({ entries, isComplete }) => (
            <>
              {busiest.length > 0 && <LinkList links={busiest.slice(0, 4)} scene={scene} />}
              <p class="quiet small">
                {busiest.length > 0
                  ? `Load: how many of the routing table’s ${pluralize(loads.paths, 'path')} use a route.`
                  : 'No load is known: no path through this mesh was found in the routing table.'}
                {!isComplete && ` Only its first ${count(entries.size)} entries are counted.`}
              </p>
            </>
          )}
        </Loaded>
      </section>
    </>
  );
}

/** The nodes grouped by applied revision, newest first. */
function Rollout({ scene: { network, reports }, revision }: { scene: Scene; revision: bigint }): JSX.Element {
  const nodes = withoutAbsent(network.nodes);
  const groups = [...Map.groupBy(nodes, ({ id }) => reports.get(id)?.revision ?? 0n)].toSorted(([one], [other]) =>
    Number(other - one),
  );
  const current = nodes.filter(({ id }) => reports.get(id)?.syncState === 'current').length;
  const syncStateOf = (applied: bigint): string =>
    applied >= revision ? 'current' : applied > 0n ? 'behind' : 'silent';
  const lagging = groups.filter(([applied]) => applied < revision);
  if (groups.every(([applied]) => applied === 0n)) {
    return (
      <p class="quiet small">
        The mesh is at revision {String(revision)}. No node has reported yet which one it has applied (
        <code>meshstore mesh report</code>).
      </p>
    );
  }
  return (
    <>
      <p>
        {count(current)} of {pluralize(nodes.length, 'node')} at revision {String(revision)}
      </p>
      <div class="mesh-rollout" aria-hidden="true">
        {groups.slice(0, 50).map(([applied, members]) => (
          <span key={applied} class={syncStateOf(applied)} style={{ flexGrow: members.length }} />
        ))}
      </div>
      {lagging.length > 0 && (
        <dl class="facts small">
          {lagging.slice(0, 5).flatMap(([applied, members]) => [
            <dt key={applied}>{applied > 0n ? `Still at ${applied}` : 'No report'}</dt>,
            <dd key={`${applied}.`}>
              <NodeLinks nodes={members} limit={3} />
            </dd>,
          ])}
        </dl>
      )}
    </>
  );
}
