// The Mesh page: a mesh as a map, now or at any revision of its history.
// Its URL: `#/mesh/NAME?at=REVISION&against=now&list=LIST`, with one of `node`, `route`, `region` and `path`, or with
// `from=NODE&to=NODE&by=latency`.

import './map.css';
import './mesh.css';

import type { JSX } from 'preact';
import { useMemo } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Empty, Notice } from '../../components/Notice';
import type { MeshInfo } from '../../generated/meshstore/v1/topology_pb';
import { hrefOf, navigate, type Route } from '../../shell/route';
import { pendingStepsOf, stateAt, useHistory, type Step } from './history';
import { Lists } from './Lists';
import { MeshMap } from './MeshMap';
import { Panel } from './Panel';
import { PendingChange } from './PendingChange';
import { useScene } from './scene';
import { Timeline } from './Timeline';
import { Status } from './widgets';

export function MeshPage({ path: [name], query }: Route): JSX.Element {
  const read = useHistory();
  const meshes = useMemo(() => [...stateAt(read.value ?? []).meshes.values()], [read.value]);
  const mesh = meshes.find(({ meshName, meshId }) => !name || name === meshName || name === meshId);
  const pendingSteps = useMemo(() => pendingStepsOf(read.value ?? []), [read.value]);
  return (
    <>
      <Title mesh={mesh} meshes={meshes} />
      <Loaded read={read}>
        {(history) => {
          if (meshes.length === 0) {
            return (
              <Empty command="meshstore mesh apply examples/data/geant-mesh.yaml">
                There is no mesh yet. Describe one in a file and apply it, and its map appears here.
              </Empty>
            );
          }
          if (!mesh) return <Empty command="meshstore mesh list">There is no mesh “{name}”.</Empty>;
          const { meshId } = mesh;
          return (
            <>
              {pendingSteps.map((step) => (
                <PendingChange key={step.revision} history={history} step={step} onDone={read.reload} />
              ))}
              <Stage key={meshId} history={history} meshId={meshId} query={query} />
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Title({ mesh, meshes }: { mesh: MeshInfo | undefined; meshes: MeshInfo[] }): JSX.Element {
  return (
    <div class="row mesh-title">
      <h1>{mesh?.meshName ?? 'Mesh'}</h1>
      {mesh && <Status status={mesh.status} />}
      {mesh?.meshDescription && <p class="quiet">{mesh.meshDescription}</p>}
      {meshes.some((other) => other !== mesh) && (
        <label>
          Mesh
          <select
            value={mesh?.meshName ?? ''}
            onChange={(event) => navigate(hrefOf(['mesh', event.currentTarget.value]))}
          >
            {!mesh && <option value="">Choose one</option>}
            {meshes.map(({ meshId, meshName }) => (
              <option key={meshId} value={meshName}>
                {meshName}
              </option>
            ))}
          </select>
        </label>
      )}
    </div>
  );
}

function Stage({ history, meshId, query }: { history: Step[]; meshId: string; query: URLSearchParams }): JSX.Element {
  const scene = useScene(history, meshId, query);
  return (
    <>
      {scene.graphError && (
        <Notice tone="warning" title="Presence and links are not followed">
          {scene.graphError.rawMessage}
        </Notice>
      )}
      <div class="mesh-stage">
        <MeshMap scene={scene} />
        <Timeline scene={scene} />
        <Panel scene={scene} query={query} />
      </div>
      <Lists scene={scene} list={query.get('list') ?? ''} />
    </>
  );
}
