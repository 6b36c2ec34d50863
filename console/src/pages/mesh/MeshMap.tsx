// The map, with its zoom buttons and its legend. The tables below it give the same facts to screen readers and the keyboard.

import type { JSX } from 'preact';
import { useEffect, useMemo, useRef } from 'preact/hooks';

import { count, pluralize } from '../../format';
import { navigate } from '../../shell/route';
import { BacklogSegment } from './BacklogTag';
import { useBasemap, type Basemap } from './basemap';
import { useCamera } from './camera';
import { bubblesIn, groupingOf, groupsOf, openScales, type Bubble } from './groups';
import { backlogOf, kindsIn, type Backlog } from './health';
import { LARGE_MESH, withoutOutliers, type Point } from './layout';
import { Lines, MAX_LINES, drawnLinks, highlightedIds } from './Lines';
import { Dot, Markers, isWithin, styleOf, type NodeStyle } from './Markers';
import { MARK_SIGNS, withoutAbsent, type Node } from './network';
import { instancesOn, linkStateOf } from './presence';
import { selectionHref, type Scene } from './scene';
import { ABSENCE_LABELS, LINK_STATE_LABELS } from './widgets';

const STYLE_LABELS: [NodeStyle, string][] = [
  ['present', 'present'],
  ['current', 'up to date'],
  ['behind', 'behind'],
  ['silent', 'no report'],
  ['apply-failed', 'could not apply'],
  ['drained', 'drained'],
  ['warning', 'configured as in trouble'],
  ['bad', 'configured as down'],
  ...(Object.entries(ABSENCE_LABELS) as [NodeStyle, string][]),
];

const BACKLOG_LABELS: Record<keyof Backlog, string> = {
  waiting: 'waiting mail',
  parked: 'parked mail',
  dead: 'dead letters',
};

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
  const { network, selection, loads, observed } = scene;
  const { positions, outline } = basemap;
  const pointsOf = (nodes: Node[]): Point[] => nodes.map(({ id }) => positions.get(id) ?? [0, 0]);
  const allPoints = pointsOf(network.nodes);
  const homePoints = outline
    ? withoutOutliers(allPoints, (one, other) => Math.hypot(one[0] - other[0], one[1] - other[1]))
    : allPoints;
  const element = useRef<HTMLDivElement>(null);
  const camera = useCamera(element, homePoints);
  const highlighted = useMemo(() => highlightedIds(scene), [network, selection]);
  const groups = useMemo(() => groupsOf(network.nodes, positions), [network, positions]);
  const bubbles = bubblesIn(groups, camera);
  // The lines are drawn again only when a group opens, closes or joins another, not at every step of a zoom.
  const bubblesKey = JSON.stringify(bubbles.map((bubble) => bubble.groups.map(({ name }) => name)));
  const grouping = useMemo(() => groupingOf(bubbles, positions), [groups, bubblesKey]);
  const links = useMemo(() => drawnLinks(scene, highlighted, grouping), [network, loads, highlighted, grouping]);
  const lines = useMemo(
    () => <Lines scene={scene} grouping={grouping} links={links} highlighted={highlighted} />,
    [network, selection, loads, grouping, observed],
  );

  const open = ({ main, groups: members, nodes }: Bubble): void => {
    const scale = camera.transform.k;
    // If several groups share the bubble, first zoom in to separate them.
    camera.show(pointsOf(nodes), members.length > 1 ? [1.5 * scale, 4 * scale] : openScales(main));
    if (members.length === 1 && main.region) navigate(selectionHref({ region: main.region }));
  };

  const hasSelection = Object.values(selection).some(Boolean);
  const nodesToReveal = selection.node
    ? [selection.node]
    : network.nodes.filter(({ id }) => hasSelection && highlighted?.has(id));
  // The camera does not follow a shortest path that moves: the user may be looking elsewhere.
  const revealKey = selection.shortest
    ? JSON.stringify([selection.shortest.from, selection.shortest.to, selection.shortest.result.value === undefined])
    : nodesToReveal.map(({ id }) => id).join();
  useEffect(() => {
    const points = pointsOf(nodesToReveal);
    if (points.length === 0 || camera.size[0] === 0) return;
    const isOffScreen = points.some((point) => !isWithin(camera.transform.apply(point), camera.size, 12));
    const isInBubble = nodesToReveal.some(({ id }) => grouping.hidden.has(id));
    const group = groups.find(({ nodes }) => nodesToReveal.every((node) => nodes.includes(node)));
    if (group && (isInBubble || isOffScreen)) camera.show(points, openScales(group));
    else if (isOffScreen) camera.show(groups.length > 0 ? points : [...homePoints, ...points]);
  }, [revealKey, camera.size[0] > 0]);

  const nodeCount = pluralize(withoutAbsent(network.nodes).length, 'node');
  const routeCount = pluralize(withoutAbsent(network.links).length, 'route');
  const classes = ['mesh-plane', !outline && 'blank', links.length > 300 && 'dense', highlighted && 'focused'];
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
          <Markers
            scene={scene}
            basemap={basemap}
            camera={camera}
            links={links}
            highlighted={highlighted}
            grouping={grouping}
            onOpen={open}
          />
        </svg>
      </div>
      {allPoints.length === 0 && <p class="mesh-stamp">This mesh has no nodes.</p>}
      {allPoints.length > 0 && scene.step && (
        <p class="mesh-stamp">As it was at revision {String(scene.step.revision)}</p>
      )}
      {allPoints.length > 0 && !scene.step && !observed && <p class="mesh-stamp">As configured</p>}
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
  const { network, loads, reports, observed } = scene;
  const isLarge = network.nodes.length > LARGE_MESH;
  const linkStates = new Set(network.links.map((link) => linkStateOf(link, observed)));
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
      {isLarge && (
        <li>
          <span class="bubble" />
          {observed ? 'group: present/all, red if a node has failed' : 'group of nodes'}; click to open
        </li>
      )}
      {(['down', 'damped', 'unreported', 'gone'] as const)
        .filter((state) => linkStates.has(state))
        .map((state) => (
          <li key={state}>
            <span class={`stroke ${state}`} />
            {state === 'gone' ? 'route of an absent node' : `link ${LINK_STATE_LABELS[state]}`}
          </li>
        ))}
      {kindsIn(backlogOf(network.nodes, scene.health)).map((kind) => (
        <li key={kind}>
          <svg viewBox="-0.5 -8 16 16" aria-hidden="true">
            <BacklogSegment kind={kind} />
          </svg>
          {BACKLOG_LABELS[kind]}
        </li>
      ))}
      {instancesOn(network.nodes, scene).length > 0 && (
        <li>
          <span class="services">name</span>service
        </li>
      )}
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
          at most {count(MAX_LINES)} of {count(network.links.length)} routes are drawn
        </li>
      )}
      {!basemap.outline && network.nodes.length > 0 && (
        <li>Give regions a latitude and a longitude to see the land.</li>
      )}
    </ul>
  );
}
