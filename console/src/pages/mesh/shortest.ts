// The shortest path between two nodes. The store computes it, again after every change of the graph.

import { Code, ConnectError } from '@connectrpc/connect';
import { useMemo } from 'preact/hooks';

import { PathsRequest_Metric, Presence, type PathInfo } from '../../generated/meshstore/v1/presence_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import { withoutAbsent, type Link, type Network, type Node } from './network';
import { isDrained, type Graph } from './presence';
import type { Path } from './routing';

export interface PathQuery {
  from: string;
  to: string;
  byLatency: boolean;
}

/** If there is no path, `nodes` has only the two ends, and `links` is empty. */
export interface ShortestPath extends Path, PathQuery {
  /** `null`: no path reaches the destination. */
  result: Read<PathInfo | null>;
}

type Metric = 'cost' | 'latency';

function shortestLink(from: Node, to: Node, metric: Metric): Link | undefined {
  return from.links
    .filter(({ source, target, info }) => target === to || (source === to && info.bidirectional))
    .filter((link) => !isDrained(link))
    .toSorted((one, other) => one.info[metric] - other.info[metric])[0];
}

function pathAlong(names: string[], network: Network, metric: Metric): Path | undefined {
  const nodesByName = new Map(withoutAbsent(network.nodes).map((node) => [node.name, node]));
  const nodes = names.flatMap((name) => nodesByName.get(name) ?? []);
  const links = nodes.flatMap((node, index) => {
    const next = nodes[index + 1];
    return (next && shortestLink(node, next, metric)) ?? [];
  });
  // The result can be newer or older than the network for a moment.
  return links.length === names.length - 1 ? { nodes, links } : undefined;
}

/** In a mesh that does not use presence, all nodes and routes count as up. */
export function useShortestPath(
  query: PathQuery | undefined,
  network: Network,
  graph: Graph,
  addresses: Map<string, string>,
): ShortestPath | undefined {
  const assumeUp = graph.observed === undefined;
  const from = query && addresses.get(query.from);
  const fetcher = async (call: { signal: AbortSignal }): Promise<PathInfo | null | undefined> => {
    if (!query) return undefined;
    if (!from) throw new ConnectError(`no address is known for a node “${query.from}” of this mesh`, Code.NotFound);
    const metric = query.byLatency ? PathsRequest_Metric.LATENCY : PathsRequest_Metric.COST;
    const { paths } = await client(Presence).paths({ from, to: [query.to], metric, assumeUp }, call);
    return paths[0] ?? null;
  };
  const result = useRead(fetcher, [query, from, assumeUp], { reloadOn: query && graph.version });
  // An unchanged result must not redraw the map.
  const resultKey = JSON.stringify(
    result.value && [result.value.nodes, result.value.nextHops, String(result.value.cost)],
  );
  return useMemo(() => {
    if (!query) return undefined;
    const ends = network.nodes.filter(({ name }) => name === query.from || name === query.to);
    const path = result.value && pathAlong(result.value.nodes, network, query.byLatency ? 'latency' : 'cost');
    return { ...query, ...(path ?? { nodes: ends, links: [] }), result: result as Read<PathInfo | null> };
  }, [JSON.stringify(query), resultKey, result.error, network]);
}
