// The form that chooses two nodes, and how the path between them is found.

import type { JSX } from 'preact';

import { navigate } from '../../shell/route';
import { withoutAbsent } from './network';
import { selectionHref, type Scene } from './scene';

/** The initial values come from the selected path or node. */
export function PathForm({ scene }: { scene: Scene }): JSX.Element | null {
  const { network, loads, routingTable, selection } = scene;
  const nodes = withoutAbsent(network.nodes);
  if (nodes.length < 2 || scene.step) return null;
  const hasRoutingTable = loads.max > 0 || routingTable.value?.isComplete === false;
  const firstFrom = selection.shortest?.from ?? selection.node?.name ?? nodes[0]?.name;
  const firstTo = selection.shortest?.to ?? nodes.find(({ name }) => name !== firstFrom)?.name;
  const firstBy = selection.shortest?.byLatency ? 'latency' : '';
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    const [from, to] = ['from', 'to'].map((end) => nodes.find(({ id }) => id === fields.get(end)));
    const by = String(fields.get('by'));
    const byIds = `${from?.id}/${to?.id}`;
    const path = scene.paths.has(byIds) ? byIds : `${from?.name}/${to?.name}`;
    navigate(selectionHref(by === 'table' ? { path } : { from: from?.name, to: to?.name, by }));
  };
  const options = (chosen: string | undefined): JSX.Element[] =>
    nodes.map(({ id, name }) => (
      <option key={id} value={id} selected={name === chosen}>
        {name}
      </option>
    ));
  return (
    <section>
      <h2>Follow a path</h2>
      <form key={JSON.stringify([firstFrom, firstTo, firstBy])} class="mesh-ask" onSubmit={submit}>
        <select name="from" aria-label="From">
          {options(firstFrom)}
        </select>
        <span aria-hidden="true">→</span>
        <select name="to" aria-label="To">
          {options(firstTo)}
        </select>
        <div class="how">
          <select name="by" aria-label="Found by">
            <option value="">by lowest cost</option>
            <option value="latency" selected={firstBy === 'latency'}>
              by lowest latency
            </option>
            {hasRoutingTable && <option value="table">by the routing table</option>}
          </select>
          <button>Draw</button>
        </div>
      </form>
      {selection.node && <p class="quiet small">Or hold Shift and click another node.</p>}
    </section>
  );
}
