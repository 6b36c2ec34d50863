// W3C trace context: the parent span under which a node traces a call.

import type { ClusterOptions } from './options.js';

export interface TraceContext {
  traceparent?: string;
  tracestate?: string;
}

/** The callbacks through which an application provides its current span. */
export type Tracing = Pick<ClusterOptions, 'traceparent' | 'tracestate'>;

const TRACEPARENT = /^[\da-f]{2}-[\da-f]{32}-[\da-f]{16}-[\da-f]{2}$/;
const TRACESTATE = /^[ -~]{1,512}$/;

/** The application's current span, or else `fallback`. */
export function currentTrace(tracing: Tracing, fallback: TraceContext = {}): TraceContext {
  const traceparent = tracing.traceparent?.();
  return traceparent ? { traceparent, tracestate: tracing.tracestate?.() } : fallback;
}

/**
 * The span in which a message was sent. The headers are validated, since any sender can write them and `fetch` would
 * reject an invalid one.
 */
export function traceOf({ traceparent = '', tracestate = '' }: Record<string, string>): TraceContext | undefined {
  if (!TRACEPARENT.test(traceparent)) return undefined;
  return TRACESTATE.test(tracestate) ? { traceparent, tracestate } : { traceparent };
}
