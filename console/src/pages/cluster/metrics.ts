// Reads the text of `GET /metrics`, and makes rates and latencies of its counters.

/** The values by their names with labels, as text, so that large ones keep their digits. */
export type Metrics = Map<string, string>;

export type Access = 'read' | 'write';

/** For each bound in seconds, how many calls a second took at most so long. The last bound is `Infinity`. */
export type Flow = Map<number, number>;

export interface Figures {
  perSecond: number;
  /** `null` without calls. */
  medianMs: number | null;
  p99Ms: number | null;
}

export function parse(text: string): Metrics {
  const lines = text.split('\n').filter((line) => line && !line.startsWith('#'));
  return new Map(
    lines.map((line) => {
      const space = line.lastIndexOf(' ');
      return [line.slice(0, space), line.slice(space + 1)];
    }),
  );
}

export function whole(metrics: Metrics | undefined, name: string): bigint | undefined {
  const text = metrics?.get(`meshstore_${name}`);
  return text && /^\d+$/.test(text) ? BigInt(text) : undefined;
}

/** The calls between two readings of one node; `undefined` if it was restarted in between. */
export function flowBetween(before: Metrics, after: Metrics, seconds: number, access: Access): Flow | undefined {
  const flow: Flow = new Map();
  for (const [name, value] of after) {
    if (!name.startsWith('meshstore_access_seconds_bucket') || !name.includes(`access="${access}"`)) continue;
    const calls = Number(value) - Number(before.get(name) ?? 0);
    if (calls < 0) return undefined;
    const bound = /le="([\d.]+)"/.exec(name)?.[1];
    flow.set(bound ? Number(bound) : Infinity, calls / seconds);
  }
  return flow;
}

/** The calls of several nodes together. */
export function figures(flows: Flow[]): Figures {
  const sum: Flow = new Map();
  for (const [bound, calls] of flows.flatMap((flow) => [...flow])) sum.set(bound, (sum.get(bound) ?? 0) + calls);
  return { perSecond: sum.get(Infinity) ?? 0, medianMs: quantileMs(sum, 0.5), p99Ms: quantileMs(sum, 0.99) };
}

/** An estimate, as Prometheus makes it: the calls of a bucket count as spread evenly over it. */
function quantileMs(flow: Flow, share: number): number | null {
  const rank = share * (flow.get(Infinity) ?? 0);
  if (rank === 0) return null;
  let [lower, faster] = [0, 0];
  for (const [bound, calls] of flow) {
    if (bound === Infinity) break;
    if (calls >= rank) return 1_000 * (lower + ((bound - lower) * (rank - faster)) / (calls - faster));
    [lower, faster] = [bound, calls];
  }
  return 1_000 * lower;
}
