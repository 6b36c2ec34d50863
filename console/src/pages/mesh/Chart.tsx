// The map, with its buttons and its key. The tables below it tell the same to screen readers and the keyboard.

import type { JSX } from 'preact';
import { useEffect, useMemo, useRef } from 'preact/hooks';

import { count, counted } from '../../parts/format';
import { go } from '../../shell/route';
import { useCamera } from './camera';
import { useGround, type Ground } from './ground';
import { mainPart, type Point } from './layout';
import { Lines, MOST_LINES, drawnLinks, litIn } from './Lines';
import { MARK_SIGNS, present, type Node } from './network';
import { choose, type Scene } from './scene';
import { Dot, MOST_NAMES, Signs, isWithin, lookOf, type Look } from './Signs';

const LOOKS: [Look, string][] = [
  ['current', 'up to date'],
  ['behind', 'behind'],
  ['silent', 'no report'],
  ['warning', 'in trouble'],
  ['bad', 'down'],
];

export function Chart({ scene }: { scene: Scene }): JSX.Element {
  const ground = useGround(scene);
  return (
    <div class="mesh-chart">
      {ground ? (
        <Plane key={ground.outline ? 'land' : 'blank'} scene={scene} ground={ground} />
      ) : (
        <div class="mesh-plane loading" />
      )}
      {ground && <Key scene={scene} ground={ground} />}
    </div>
  );
}

function Plane({ scene, ground }: { scene: Scene; ground: Ground }): JSX.Element {
  const { network, chosen, loads } = scene;
  const { places, outline } = ground;
  const pointsOf = (nodes: Node[]): Point[] => nodes.map(({ id }) => places.get(id) ?? [0, 0]);
  const all = pointsOf(network.nodes);
  const home = outline ? mainPart(all, (one, other) => Math.hypot(one[0] - other[0], one[1] - other[1])) : all;
  const element = useRef<HTMLDivElement>(null);
  const camera = useCamera(element, home);
  const [lit, links, lines] = useMemo(() => {
    const standing = litIn(scene);
    const drawn = drawnLinks(scene, standing);
    return [standing, drawn, <Lines scene={scene} places={places} links={drawn} lit={standing} />] as const;
  }, [network, chosen, loads, places]);

  const isChoice = Object.values(chosen).some(Boolean);
  const wanted = chosen.node ? [chosen.node] : network.nodes.filter(({ id }) => isChoice && lit?.has(id));
  useEffect(() => {
    const points = pointsOf(wanted);
    const isHidden = points.some((point) => !isWithin(camera.transform.apply(point), camera.size, 12));
    if (points.length === 0 || camera.size[0] === 0) return;
    if (all.length > MOST_NAMES) camera.show(points);
    else if (isHidden) camera.show([...home, ...points]);
  }, [wanted.map(({ id }) => id).join(), camera.size[0] > 0]);

  const sum = `${counted(present(network.nodes).length, 'node')} and ${counted(present(network.links).length, 'route')}`;
  const classes = ['mesh-plane', !outline && 'blank', links.length > 300 && 'dense'];
  return (
    <>
      <div
        ref={element}
        class={classes.filter(Boolean).join(' ')}
        role="group"
        aria-label="Map. Arrow keys move it, plus and minus zoom, zero resets it."
        tabIndex={0}
        onKeyDown={(event) => (event.key === 'Escape' ? go(choose()) : camera.onKeyDown(event))}
      >
        <svg class="mesh-land" aria-hidden="true">
          <g transform={String(camera.transform)}>
            <path class="graticule" d={outline?.graticule} />
            <path class="coasts" d={outline?.coasts} />
            <path class="borders" d={outline?.borders} />
          </g>
        </svg>
        <svg role="img" aria-label={`${sum}. The tables below list them.`}>
          <rect class="mesh-nothing" width="100%" height="100%" onClick={() => go(choose())} />
          <g transform={String(camera.transform)}>{lines}</g>
          <Signs scene={scene} ground={ground} camera={camera} links={links} lit={lit} />
        </svg>
      </div>
      {all.length === 0 && <p class="mesh-stamp">This mesh has no nodes.</p>}
      {all.length > 0 && scene.step && <p class="mesh-stamp">As it was at revision {String(scene.step.revision)}</p>}
      <div class="mesh-zoom">
        <button aria-label="Zoom in" title="Zoom in (+)" onClick={() => camera.zoomBy(1.5)}>
          <Icon shape="M3 8h10M8 3v10" />
        </button>
        <button aria-label="Zoom out" title="Zoom out (−)" onClick={() => camera.zoomBy(1 / 1.5)}>
          <Icon shape="M3 8h10" />
        </button>
        <button aria-label="Show all nodes" title="Show all nodes" onClick={() => camera.show(all)}>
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

/** Explains only the signs that the map has. */
function Key({ scene, ground }: { scene: Scene; ground: Ground }): JSX.Element {
  const { network, loads, reports } = scene;
  const looks = new Set(network.nodes.map((node) => lookOf(node, scene)));
  const marks = new Set([...network.nodes, ...network.links].map(({ mark }) => mark));
  const dot = (look: Look, text: string, isSquare = false): JSX.Element => (
    <li key={text}>
      <svg viewBox="-8 -8 16 16" aria-hidden="true">
        <Dot look={look} radius={6} isSquare={isSquare} />
      </svg>
      {text}
    </li>
  );
  return (
    <ul class="mesh-key" aria-label="Key of the map">
      {LOOKS.filter(([look]) => looks.has(look)).map(([look, text]) =>
        dot(look, look === 'silent' && (reports.size === 0 || looks.size === 1) ? 'node' : text),
      )}
      {network.nodes.some(({ id }) => ground.unplaced.has(id)) && dot('silent', 'no coordinates', true)}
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
      {loads.most > 0 && (
        <li>
          <span class="ramp" />
          load, up to {counted(loads.most, 'path')}
        </li>
      )}
      {(['added', 'removed', 'changed'] as const)
        .filter((mark) => marks.has(mark))
        .map((mark) => (
          <li key={mark}>
            <span class={`mesh-mark ${mark}`}>{MARK_SIGNS[mark]}</span>
            {scene.isAgainstNow ? `${mark} since` : mark}
          </li>
        ))}
      {network.links.length > MOST_LINES && (
        <li>
          {count(MOST_LINES)} of {count(network.links.length)} routes are drawn
        </li>
      )}
      {!ground.outline && network.nodes.length > 0 && <li>Give regions a latitude and a longitude to see the land.</li>}
    </ul>
  );
}
