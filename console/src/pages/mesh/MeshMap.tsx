// The map, with its zoom buttons and its legend. The tables below it give the same facts to screen readers and the keyboard.

import type { JSX } from 'preact';
import { useEffect, useMemo, useRef } from 'preact/hooks';

import { count, pluralize } from '../../format';
import { navigate } from '../../shell/route';
import { useBasemap, type Basemap } from './basemap';
import { useCamera } from './camera';
import { withoutOutliers, type Point } from './layout';
import { Lines, MAX_LINES, drawnLinks, highlightedIds } from './Lines';
import { Dot, MAX_LABELS, Markers, isWithin, styleOf, type NodeStyle } from './Markers';
import { MARK_SIGNS, withoutAbsent, type Node } from './network';
import { selectionHref, type Scene } from './scene';

const STYLE_LABELS: [NodeStyle, string][] = [
  ['current', 'up to date'],
  ['behind', 'behind'],
  ['silent', 'no report'],
  ['warning', 'in trouble'],
  ['bad', 'down'],
];

export function MeshMap({ scene }: { scene: Scene }): JSX.Element {
  const basemap = useBasemap(scene);
  return (
    <div class="mesh-chart">
      {basemap ? (
        <Viewport key={basemap.outline ? 'land' : 'blank'} scene={scene} basemap={basemap} />
      ) : (
        <div class="mesh-plane loading" />
      )}
      {basemap && <Legend scene={scene} basemap={basemap} />}
    </div>
  );
}

function Viewport({ scene, basemap }: { scene: Scene; basemap: Basemap }): JSX.Element {
  const { network, selection, loads } = scene;
  const { positions, outline } = basemap;
  const pointsOf = (nodes: Node[]): Point[] => nodes.map(({ id }) => positions.get(id) ?? [0, 0]);
  const allPoints = pointsOf(network.nodes);
  const homePoints = outline
    ? withoutOutliers(allPoints, (one, other) => Math.hypot(one[0] - other[0], one[1] - other[1]))
    : allPoints;
  const element = useRef<HTMLDivElement>(null);
  const camera = useCamera(element, homePoints);
  const highlighted = useMemo(() => highlightedIds(scene), [network, selection]);
  const links = useMemo(() => drawnLinks(scene, highlighted), [network, loads, highlighted]);
  const lines = useMemo(
    () => <Lines scene={scene} positions={positions} links={links} highlighted={highlighted} />,
    [network, selection, loads, positions],
  );

  const hasSelection = Object.values(selection).some(Boolean);
  const nodesToReveal = selection.node
    ? [selection.node]
    : network.nodes.filter(({ id }) => hasSelection && highlighted?.has(id));
  useEffect(() => {
    const points = pointsOf(nodesToReveal);
    const isHidden = points.some((point) => !isWithin(camera.transform.apply(point), camera.size, 12));
    if (points.length === 0 || camera.size[0] === 0) return;
    if (allPoints.length > MAX_LABELS) camera.show(points);
    else if (isHidden) camera.show([...homePoints, ...points]);
  }, [nodesToReveal.map(({ id }) => id).join(), camera.size[0] > 0]);

  const nodeCount = pluralize(withoutAbsent(network.nodes).length, 'node');
  const routeCount = pluralize(withoutAbsent(network.links).length, 'route');
  const classes = ['mesh-plane', !outline && 'blank', links.length > 300 && 'dense'];
  return (
    <>
      <div
        ref={element}
        class={classes.filter(Boolean).join(' ')}
        role="group"
        aria-label="Map. Arrow keys move it, plus and minus zoom, zero resets it."
        tabIndex={0}
        onKeyDown={(event) => (event.key === 'Escape' ? navigate(selectionHref()) : camera.onKeyDown(event))}
      >
        <svg class="mesh-land" aria-hidden="true">
          <g transform={String(camera.transform)}>
            <path class="graticule" d={outline?.graticule} />
            <path class="coasts" d={outline?.coasts} />
            <path class="borders" d={outline?.borders} />
          </g>
        </svg>
        <svg role="img" aria-label={`${nodeCount} and ${routeCount}. The tables below list them.`}>
          <rect class="mesh-nothing" width="100%" height="100%" onClick={() => navigate(selectionHref())} />
          <g transform={String(camera.transform)}>{lines}</g>
          <Markers scene={scene} basemap={basemap} camera={camera} links={links} highlighted={highlighted} />
        </svg>
      </div>
      {allPoints.length === 0 && <p class="mesh-stamp">This mesh has no nodes.</p>}
      {allPoints.length > 0 && scene.step && (
        <p class="mesh-stamp">As it was at revision {String(scene.step.revision)}</p>
      )}
      <div class="mesh-zoom">
        <button aria-label="Zoom in" title="Zoom in (+)" onClick={() => camera.zoomBy(1.5)}>
          <Icon shape="M3 8h10M8 3v10" />
        </button>
        <button aria-label="Zoom out" title="Zoom out (−)" onClick={() => camera.zoomBy(1 / 1.5)}>
          <Icon shape="M3 8h10" />
        </button>
        <button aria-label="Show all nodes" title="Show all nodes" onClick={() => camera.show(allPoints)}>
          <Icon shape="M2 6V2h4m4 0h4v4m0 4v4h-4m-4 0H2v-4" />
        </button>
      </div>
    </>
  );
}

function Icon({ shape }: { shape: string }): JSX.Element {
  return (
    <svg viewBox="0 0 16 16" aria-hidden="true">
      <path d={shape} />
    </svg>
  );
}

/** Lists only the symbols that are on the map. */
function Legend({ scene, basemap }: { scene: Scene; basemap: Basemap }): JSX.Element {
  const { network, loads, reports } = scene;
  const nodeStyles = new Set(network.nodes.map((node) => styleOf(node, scene)));
  const marks = new Set([...network.nodes, ...network.links].map(({ mark }) => mark));
  const dot = (nodeStyle: NodeStyle, text: string, isSquare = false): JSX.Element => (
    <li key={text}>
      <svg viewBox="-8 -8 16 16" aria-hidden="true">
        <Dot nodeStyle={nodeStyle} radius={6} isSquare={isSquare} />
      </svg>
      {text}
    </li>
  );
  return (
    <ul class="mesh-key" aria-label="Key of the map">
      {STYLE_LABELS.filter(([nodeStyle]) => nodeStyles.has(nodeStyle)).map(([nodeStyle, text]) =>
        dot(nodeStyle, nodeStyle === 'silent' && (reports.size === 0 || nodeStyles.size === 1) ? 'node' : text),
      )}
      {network.nodes.some(({ id }) => basemap.unplaced.has(id)) && dot('silent', 'no coordinates', true)}
      {network.regions.length > 0 && (
        <li>
          <span class="area" />
          region
        </li>
      )}
      {network.links.length > 0 && (
        <li>
          <span class="pill">12</span>cost
        </li>
      )}
      {loads.max > 0 && (
        <li>
          <span class="ramp" />
          load, up to {pluralize(loads.max, 'path')}
        </li>
      )}
      {(['added', 'removed', 'changed'] as const)
        .filter((mark) => marks.has(mark))
        .map((mark) => (
          <li key={mark}>
            <span class={`mesh-mark ${mark}`}>{MARK_SIGNS[mark]}</span>
            {scene.comparesWithNow ? `${mark} since` : mark}
          </li>
        ))}
      {network.links.length > MAX_LINES && (
        <li>
          {count(MAX_LINES)} of {count(network.links.length)} routes are drawn
        </li>
      )}
      {!basemap.outline && network.nodes.length > 0 && (
        <li>Give regions a latitude and a longitude to see the land.</li>
      )}
    </ul>
  );
}
