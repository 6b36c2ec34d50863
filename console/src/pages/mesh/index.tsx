// The Mesh page: a mesh as a map, now or at any revision of its history.
// Its URL: `#/mesh/NAME?at=REVISION&against=now&list=LIST`, with one of `node`, `route`, `region` and `path`, or with
// `from=NODE&to=NODE&by=latency`.

import './map.css';
import './mesh.css';

import type { ComponentChildren, JSX } from 'preact';
import { useMemo } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Empty, Notice } from '../../components/Notice';
import type { MeshInfo } from '../../generated/meshstore/v1/topology_pb';
import { isTransient } from '../../shell/api';
import type { Read } from '../../shell/read';
import { hrefOf, navigate, type Route } from '../../shell/route';
import { useHealth, type MeshHealth } from './health';
import { pendingStepsOf, stateAt, useHistory, type Step } from './history';
import { Lists } from './Lists';
import { MeshMap } from './MeshMap';
import { statusWord } from './network';
import { Panel } from './Panel';
import { PendingChange } from './PendingChange';
import { revisionIn, useScene } from './scene';
import { Timeline } from './Timeline';
import { HealthBadge } from './widgets';

export function MeshPage({ path: [name], query }: Route): JSX.Element {
  const read = useHistory();
  const now = useMemo(() => stateAt(read.value ?? []), [read.value]);
  const meshes = [...now.meshes.values()];
  const mesh = meshes.find(({ meshName, meshId }) => !name || name === meshName || name === meshId);
  const pendingSteps = useMemo(() => pendingStepsOf(read.value ?? []), [read.value]);
  const nodeCount = [...now.nodes.values()].filter(({ meshId }) => meshId === mesh?.meshId).length;
  const isPast = revisionIn(query) !== undefined;
  const health = useHealth({ meshId: mesh?.meshId, nodeCount, history: read.value, isPast });
  return (
    <>
      <Title mesh={mesh} meshes={meshes}>
        {mesh && !isPast && (
          <>
            <HealthBadge health={health} />
            <p class="quiet">configured as {statusWord(mesh.status)}</p>
          </>
        )}
      </Title>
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
              <Stage key={meshId} history={history} meshId={meshId} health={health} query={query} />
            </>
          );
        }}
      </Loaded>
    </>
  );
}

interface TitleProps {
  mesh: MeshInfo | undefined;
  meshes: MeshInfo[];
  children: ComponentChildren;
}

function Title({ mesh, meshes, children }: TitleProps): JSX.Element {
  return (
    <div class="row mesh-title">
      <h1>{mesh?.meshName ?? 'Mesh'}</h1>
      {children}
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

interface StageProps {
  history: Step[];
  meshId: string;
  health: Read<MeshHealth | undefined>;
  query: URLSearchParams;
}

function Stage({ history, meshId, health, query }: StageProps): JSX.Element {
  const scene = useScene(history, meshId, health, query);
  if (scene.isLoading) return <div class="mesh-stage loading" />;
  return (
    <>
      {health.error && !isTransient(health.error) && !scene.step && (
        <Notice tone="warning" title="Health, backlogs and services are not shown">
          {health.error.rawMessage}
        </Notice>
      )}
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
