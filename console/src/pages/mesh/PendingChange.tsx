// A change that awaits confirmation (commit confirmed): its countdown, and the buttons that confirm or undo it.

import type { JSX } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Failure } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { pluralize } from '../../format';
import { Topology, type AppliedInfo } from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { useRead, type Read } from '../../shell/read';
import { hrefOf } from '../../shell/route';
import { Differences } from './Differences';
import { meshesOf, stateAt, type Step } from './history';
import { differencesOf } from './network';

const MAX_FAILURES = 10;

interface PendingChangeProps {
  history: Step[];
  step: Step;
  onDone: () => void;
}

function noteOf(fields: FormData): { reason: string } {
  return { reason: String(fields.get('reason')) };
}

/** The nodes of these meshes that could not apply the revision, or a later one. */
function useFailedNodes(meshIds: string[], revision: bigint): Read<AppliedInfo[]> {
  const fetcher = async (call: { signal: AbortSignal }): Promise<AppliedInfo[]> => {
    const responses = await Promise.all(
      meshIds.map((meshId) => client(Topology).showApplied({ nodes: { meshId } }, call)),
    );
    return responses.flatMap(({ nodes }) => nodes).filter(({ failure }) => failure && failure.revision >= revision);
  };
  return useRead(fetcher, [meshIds, revision], { everyMs: 2_000 });
}

export function PendingChange({ history, step, onDone }: PendingChangeProps): JSX.Element {
  const { revision, author, reason } = step;
  const differences = useMemo(() => differencesOf(stateAt(history, revision - 1n), stateAt(history, revision)), [step]);
  const meshes = useMemo(() => meshesOf(history, step), [step]);
  const failures = useFailedNodes(
    meshes.map(({ meshId }) => meshId),
    revision,
  );
  const failed = failures.value ?? [];
  const failedTitle = `${pluralize(failed.length, 'engine')} could not apply it`;
  const reject = (fields: FormData): Promise<unknown> => client(Topology).reject({ revision, note: noteOf(fields) });
  const confirm = (fields: FormData): Promise<unknown> =>
    client(Topology).confirm({ revision, note: noteOf(fields), despiteFailures: fields.has('despite') });
  const form = (outcome: string): JSX.Element => (
    <>
      <p>{outcome}</p>
      <Differences differences={differences} />
      {failures.error && <Failure error={failures.error} />}
      {failed.length > 0 && (
        <Notice tone="warning" title={failedTitle}>
          <ul class="mesh-failures">
            {failed.slice(0, MAX_FAILURES).map(({ nodeId, nodeName, failure }) => (
              <li key={nodeId}>
                <strong>{nodeName}</strong>: {failure?.reason}
              </li>
            ))}
            {failed.length > MAX_FAILURES && <li>and {failed.length - MAX_FAILURES} more</li>}
          </ul>
        </Notice>
      )}
      <label>
        Reason (optional)
        <input name="reason" />
      </label>
    </>
  );
  return (
    <section class="mesh-waiting" aria-label={`Waiting change ${revision}`}>
      <Countdown step={step} />
      <div class="what" role="status">
        <h2>
          Revision {String(revision)}
          {meshes.flatMap(({ meshName }, index) => [
            index === 0 ? ' of ' : ', ',
            <a key={meshName} href={hrefOf(['mesh', meshName])}>
              {meshName}
            </a>,
          ])}{' '}
          waits to be confirmed
        </h2>
        <p>
          By {author}
          {reason && `: “${reason}”`}. It is taken back when the time is up. Until then its mesh cannot be changed.
        </p>
        {failed.length > 0 && (
          <p class="failed">
            <span aria-hidden="true">▲ </span>
            {failedTitle}.
          </p>
        )}
      </div>
      <div class="row">
        <ChangeButton label="Confirm" title={`Confirm revision ${revision}`} send={confirm} onDone={onDone}>
          {form('This stays:')}
          {failed.length > 0 && (
            <label class="mesh-despite">
              <input type="checkbox" name="despite" required />
              Confirm despite the failures
            </label>
          )}
        </ChangeButton>
        <ChangeButton
          label="Take back"
          title={`Take back revision ${revision}`}
          isDangerous
          send={reject}
          onDone={onDone}
        >
          {form('This is undone:')}
        </ChangeButton>
      </div>
    </section>
  );
}

/** Counts down by the browser's clock. The actual timeout is decided by the leader's clock. */
function Countdown({ step: { atMs, cause } }: { step: Step }): JSX.Element {
  const [nowMs, setNowMs] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setNowMs(Date.now()), 250);
    return () => clearInterval(timer);
  }, []);
  const allowedMs = Number(cause.value);
  const leftMs = Math.max(0, Math.min(Number(atMs) + allowedMs - nowMs, allowedMs));
  const seconds = Math.ceil(leftMs / 1_000);
  const parts = [Math.floor(seconds / 3_600), Math.floor(seconds / 60) % 60, seconds % 60].slice(
    seconds < 3_600 ? 1 : 0,
  );
  return (
    <div class="countdown" role="timer" aria-label="Time left">
      <svg viewBox="-12 -12 24 24" aria-hidden="true">
        <circle r={9} />
        <circle r={9} pathLength={100} stroke-dasharray={`${((100 * leftMs) / allowedMs).toFixed(1)} 100`} />
      </svg>
      {parts.map((part, index) => String(part).padStart(index > 0 ? 2 : 1, '0')).join(':')}
    </div>
  );
}
