// Parses the Prometheus text of `GET /metrics`, and derives rates and latency quantiles from its histograms.

/** Metric values keyed by name and labels. Values stay strings, so that large ones lose no precision. */
export type Metrics = Map<string, string>;

export type Access = 'read' | 'write';

/** A cumulative histogram: calls per second by upper bound of latency, in seconds. The last bound is `Infinity`. */
export type Histogram = Map<number, number>;

export interface CallStats {
  perSecond: number;
  /** `null` if there were no calls. */
  medianMs: number | null;
  p99Ms: number | null;
}

/** Several heartbeats, so that a node that is in contact never reaches it. */
const MAX_DATA_AGE_SECONDS = 1;

export function parse(text: string): Metrics {
  const lines = text.split('\n').filter((line) => line && !line.startsWith('#'));
  return new Map(
    lines.map((line) => {
      const space = line.lastIndexOf(' ');
      return [line.slice(0, space), line.slice(space + 1)];
    }),
  );
}

export function integerMetric(metrics: Metrics | undefined, name: string): bigint | undefined {
  const text = metrics?.get(`meshstore_${name}`);
  return text && /^\d+$/.test(text) ? BigInt(text) : undefined;
}

/** Whether a node knows no leader, or has not heard from its leader or, as the leader, from a quorum. */
export function isCutOff(metrics: Metrics | undefined): boolean {
  const dataAgeSeconds = Number(metrics?.get('meshstore_data_age_seconds') ?? 0);
  return integerMetric(metrics, 'leader_id') === 0n || dataAgeSeconds > MAX_DATA_AGE_SECONDS;
}

/** The histogram of the calls between two scrapes of one node; `undefined` after a counter reset (a restart). */
export function histogramBetween(
  before: Metrics,
  after: Metrics,
  seconds: number,
  access: Access,
): Histogram | undefined {
  const histogram: Histogram = new Map();
  for (const [name, value] of after) {
    if (!name.startsWith('meshstore_access_seconds_bucket') || !name.includes(`access="${access}"`)) continue;
    const calls = Number(value) - Number(before.get(name) ?? 0);
    if (calls < 0) return undefined;
    const bound = /le="([\d.]+)"/.exec(name)?.[1];
    histogram.set(bound ? Number(bound) : Infinity, calls / seconds);
  }
  return histogram;
}

/** Throughput and latency of several nodes together. */
export function callStats(histograms: Histogram[]): CallStats {
  const sum: Histogram = new Map();
  for (const [bound, calls] of histograms.flatMap((histogram) => [...histogram]))
    sum.set(bound, (sum.get(bound) ?? 0) + calls);
  return { perSecond: sum.get(Infinity) ?? 0, medianMs: quantileMs(sum, 0.5), p99Ms: quantileMs(sum, 0.99) };
}

/** Interpolates linearly within a bucket, like `histogram_quantile` of Prometheus. */
function quantileMs(histogram: Histogram, quantile: number): number | null {
  const rank = quantile * (histogram.get(Infinity) ?? 0);
  if (rank === 0) return null;
  let lowerBound = 0;
  let callsBelow = 0;
  for (const [bound, calls] of histogram) {
    if (bound === Infinity) break;
    if (calls >= rank)
      return 1_000 * (lowerBound + ((bound - lowerBound) * (rank - callsBelow)) / (calls - callsBelow));
    lowerBound = bound;
    callsBelow = calls;
  }
  return 1_000 * lowerBound;
}
