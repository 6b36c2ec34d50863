// The change that awaits confirmation (commit confirmed): its countdown, and the buttons that confirm it or roll it back.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Topology } from '../../generated/meshstore/v1/topology_pb';
import { client } from '../../shell/api';
import { Differences } from './Differences';
import { stateAt, type Step } from './history';
import { differencesOf } from './network';

interface PendingChangeProps {
  history: Step[];
  step: Step;
  /** Any mesh that exists: the change may be of another one. */
  meshId: string;
  onDone: () => void;
}

function noteOf(fields: FormData): { reason: string } {
  return { reason: String(fields.get('reason')) };
}

export function PendingChange({ history, step, meshId, onDone }: PendingChangeProps): JSX.Element {
  const { revision, author, reason } = step;
  const differences = useMemo(() => differencesOf(stateAt(history, revision - 1n), stateAt(history)), [history]);
  const rollBack = async (fields: FormData): Promise<unknown> => {
    // A rollback has no condition, and would also undo what others have done since this change was confirmed.
    const { pending } = await client(Topology).showMesh({ meshId });
    if (pending?.revision !== revision) {
      throw new ConnectError(`the change at revision ${revision} does not wait any more`, Code.FailedPrecondition);
    }
    return client(Topology).rollback({ revision: pending.before, note: noteOf(fields) });
  };
  const confirm = (fields: FormData): Promise<unknown> => client(Topology).confirm({ revision, note: noteOf(fields) });
  const form = (outcome: string): JSX.Element => (
    <>
      <p>{outcome}</p>
      <Differences differences={differences} />
      <label>
        Reason (optional)
        <input name="reason" />
      </label>
    </>
  );
  return (
    <section class="mesh-waiting" aria-label="Waiting change">
      <Countdown step={step} />
      <div class="what" role="status">
        <h2>Revision {String(revision)} waits to be confirmed</h2>
        <p>
          By {author}
          {reason && `: “${reason}”`}. It is taken back when the time is up. Until then no mesh can be changed.
        </p>
      </div>
      <div class="row">
        <ChangeButton label="Confirm" title={`Confirm revision ${revision}`} send={confirm} onDone={onDone}>
          {form('This stays:')}
        </ChangeButton>
        <ChangeButton
          label="Take back"
          title={`Take back revision ${revision}`}
          isDangerous
          send={rollBack}
          onDone={onDone}
        >
          {form('This is undone:')}
        </ChangeButton>
      </div>
    </section>
  );
}

/** Counts by the clock of the browser. The leader decides by its own. */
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
