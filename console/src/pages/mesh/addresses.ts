// The address of a node names its mailbox, state and presence. It is the node's name, unless a node of another mesh had that name
// first: then it is `MESH/NAME`. The store knows which node had it first, and is asked only about names that meshes have shared.

import { Code, ConnectError } from '@connectrpc/connect';
import { useMemo } from 'preact/hooks';

import { Topology } from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import type { State, Step } from './history';

/** A browser opens six connections to a node, and the page needs the others. */
const CONCURRENT_LOOKUPS = 2;

/** Returns the address of the node of the mesh with this name. */
export type AddressOf = (name: string) => string;

/** The names that nodes of other meshes have, or ever had. */
function namesElsewhere(history: Step[], meshId: string): Set<string> {
  const names = new Set<string>();
  for (const { after } of history.flatMap(({ edits }) => edits)) {
    if (after?.item.case === 'node' && after.item.value.meshId !== meshId) names.add(after.item.value.nodeName);
  }
  return names;
}

/** The id of the mesh of the node with this address. */
async function fetchMeshAt(address: string, call: { signal: AbortSignal }): Promise<string | undefined> {
  try {
    return (await client(Topology).showNode({ nodeName: address }, call)).node?.meshId;
  } catch (thrown) {
    if (ConnectError.from(thrown).code === Code.NotFound) return undefined;
    throw thrown;
  }
}

/** `now` is the mesh with this id. */
export function useAddresses(history: Step[], now: State, meshId: string): Read<AddressOf> {
  const meshName = now.meshes.get(meshId)?.meshName;
  const shared = useMemo(() => {
    const elsewhere = namesElsewhere(history, meshId);
    return [...now.nodes.values()].filter(({ nodeName }) => elsewhere.has(nodeName));
  }, [history, now, meshId]);
  const fetcher = async (call: { signal: AbortSignal }): Promise<AddressOf> => {
    const qualified = new Set<string>();
    const waiting = shared.values();
    const lookUp = async (): Promise<void> => {
      for (const { nodeName } of waiting) if ((await fetchMeshAt(nodeName, call)) !== meshId) qualified.add(nodeName);
    };
    await Promise.all(Array.from({ length: CONCURRENT_LOOKUPS }, lookUp));
    return (name) => (qualified.has(name) ? `${meshName}/${name}` : name);
  };
  const reloadOn = JSON.stringify([meshName, shared.map(({ nodeId, nodeName }) => [nodeId, nodeName])]);
  return useRead(fetcher, [meshId], { reloadOn });
}
