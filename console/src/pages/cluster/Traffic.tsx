// Throughput and latency of the writes and reads of the whole cluster. The browser collects the history.

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { duration, time } from '../../format';
import { Observable, useObservable } from '../../shell/observable';
import { Chart } from './Chart';
import { Fact } from './Fact';
import { callStats, type Access, type CallStats } from '../../shell/metrics';
import { probes } from './probes';

const HISTORY_SECONDS = 300;
/** A node's sample is used for this long. A longer time without samples is a gap in the lines. */
const MAX_SAMPLE_AGE_SECONDS = 3;

/** A point without statistics is a gap in the lines. */
type Point = { second: number } & Partial<Record<Access, CallStats>>;

/** Module-level, so that the history survives navigating to another page and back. */
const history = new Observable<Point[]>([]);

function recordPoint(): void {
  const second = Date.now() / 1_000;
  const fresh = [...probes.value.values()].flatMap(({ histograms }) => {
    return histograms && performance.now() - histograms.atMs < MAX_SAMPLE_AGE_SECONDS * 1_000 ? [histograms] : [];
  });
  const kept = history.value.filter((point) => point.second > second - HISTORY_SECONDS && point.second < second);
  const last = kept.at(-1);
  if (last && second - last.second > MAX_SAMPLE_AGE_SECONDS) kept.push({ second: last.second + 1 });
  const sum = (access: Access): CallStats | undefined => {
    return fresh.length > 0 ? callStats(fresh.map((histograms) => histograms[access])) : undefined;
  };
  if (!last && fresh.length === 0) return;
  history.value = [...kept, { second, read: sum('read'), write: sum('write') }];
}

function rate(perSecond: number): string {
  return perSecond.toLocaleString('en', { maximumFractionDigits: perSecond < 10 ? 1 : 0 });
}

export function Traffic(): JSX.Element {
  useEffect(() => {
    const timer = setInterval(recordPoint, 1_000);
    return () => clearInterval(timer);
  }, []);
  const points = useObservable(history);
  return (
    <div class="traffic">
      <Calls title="Writes" access="write" points={points} />
      <Calls title="Reads" access="read" points={points} />
    </div>
  );
}

function Calls({ title, access, points }: { title: string; access: Access; points: Point[] }): JSX.Element {
  const [hoveredSecond, setHoveredSecond] = useState<number>();
  const now = (points.find(({ second }) => second === hoveredSecond) ?? points.at(-1))?.[access];
  const values = (figure: keyof CallStats): (number | null)[] => points.map((point) => point[access]?.[figure] ?? null);
  const chart = { group: access, seconds: points.map(({ second }) => second), onPoint: setHoveredSecond };
  return (
    <section class={`card calls ${access}`} aria-label={title}>
      <header class="row apart">
        <h2>
          {title} {hoveredSecond && <span class="heading-aside">at {time(hoveredSecond * 1_000).slice(-8)}</span>}
        </h2>
        <p class="calls-rate">
          <strong>{now ? rate(now.perSecond) : '–'}</strong> <span class="quiet">per second</span>
        </p>
      </header>
      <Chart
        {...chart}
        label={`${title} per second, over time`}
        lines={[{ values: values('perSecond') }]}
        format={rate}
      />
      <div class="row apart">
        <h3>Latency</h3>
        <dl>
          <Fact name={<span class="line-key">Median</span>}>{now?.medianMs ? duration(now.medianMs) : '–'}</Fact>
          <Fact name={<span class="line-key dashed">99th percentile</span>}>
            {now?.p99Ms ? duration(now.p99Ms) : '–'}
          </Fact>
        </dl>
      </div>
      <Chart
        {...chart}
        label={`Latency of ${title.toLowerCase()}, over time`}
        lines={[{ values: values('medianMs') }, { values: values('p99Ms'), isDashed: true }]}
        format={duration}
        showsTime
      />
    </section>
  );
}
