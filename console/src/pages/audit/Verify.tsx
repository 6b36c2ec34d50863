// Verifies the hash chain (the seals) of the audit log page by page, and shows any tampering.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Failure } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { count, pluralize } from '../../format';
import { Audit, type AuditFlaw } from '../../generated/meshstore/v1/audit_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';

const MAX_FLAWS = 200;

interface Verification {
  seals: bigint;
  operations: bigint;
  dropped: bigint;
  unsealed: bigint;
  flaws: AuditFlaw[];
  lastSeal: string;
  known: boolean;
}

async function verify(knownSeal: string, call: { signal: AbortSignal }, onProgress: (seals: bigint) => void) {
  const sum: Verification = {
    seals: 0n,
    operations: 0n,
    dropped: 0n,
    unsealed: 0n,
    flaws: [],
    lastSeal: '',
    known: false,
  };
  let cursor = '';
  do {
    const part = await client(Audit).verify({ cursor, knownSeal }, call);
    for (const name of ['seals', 'operations', 'dropped', 'unsealed'] as const) sum[name] += part[name];
    sum.flaws = sum.flaws.concat(part.flaws);
    sum.lastSeal = part.lastSeal || sum.lastSeal;
    sum.known ||= part.known;
    onProgress(sum.seals);
    cursor = part.nextCursor;
  } while (cursor);
  return sum;
}

export function Verify(): JSX.Element {
  const [request, setRequest] = useState<{ run: number; seal: string }>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const seal = String(new FormData(event.target as HTMLFormElement).get('seal')).trim();
    setRequest({ run: (request?.run ?? 0) + 1, seal });
  };
  return (
    <>
      <p class="quiet">
        The leader seals new records every second, and each seal covers the one before. So records that were altered,
        added or removed are found.
      </p>
      <form class="row" onSubmit={submit}>
        <label class="audit-seal">
          A seal that you noted earlier (optional)
          <input name="seal" placeholder="64 hex digits" autocomplete="off" spellcheck={false} />
        </label>
        <button class="primary">Verify the trail</button>
      </form>
      {request && <Check key={request.run} seal={request.seal} />}
    </>
  );
}

function Check({ seal }: { seal: string }): JSX.Element {
  const [seals, setSeals] = useState(0n);
  const { value, error } = useRead((call) => verify(seal, call, setSeals), [seal]);
  if (error) return <Failure error={error} />;
  if (value) return <Result verification={value} hasSeal={seal !== ''} />;
  return (
    <p class="quiet loading" role="status">
      Checking… {pluralize(seals, 'seal')} so far.
    </p>
  );
}

const FLAW_COLUMNS: Column<AuditFlaw>[] = [
  { title: 'Record', cell: ({ record }) => record },
  { title: 'What is wrong', cell: ({ what }) => what },
];

function Result({ verification, hasSeal }: { verification: Verification; hasSeal: boolean }): JSX.Element {
  const { flaws, lastSeal, known } = verification;
  const isMissing = hasSeal && !known;
  return (
    <>
      {isMissing && (
        <Notice tone="bad" title="Your seal is not in the trail">
          The trail before it was rewritten, or the seal belongs to another cluster.
        </Notice>
      )}
      {flaws.length > 0 && (
        <>
          <Notice
            tone="bad"
            title={`The trail has ${pluralize(flaws.length, 'flaw')}`}
            command="meshstore audit verify"
          >
            {flaws.length > MAX_FLAWS && `The first ${MAX_FLAWS} are below. `}The command lists them all.
          </Notice>
          <Table label="Flaws" columns={FLAW_COLUMNS} rows={flaws.slice(0, MAX_FLAWS)} />
        </>
      )}
      {flaws.length === 0 && !isMissing && (
        <Notice tone={lastSeal ? 'good' : 'plain'} title={lastSeal ? 'The trail is intact' : 'Nothing is sealed yet'}>
          {known && 'It contains your seal.'}
        </Notice>
      )}
      <section class="card" aria-label="What was checked">
        <dl class="facts">
          <dt>Sealed</dt>
          <dd>
            {pluralize(verification.operations, 'operation')}, by {pluralize(verification.seals, 'seal')}
          </dd>
          <dt>Not sealed yet</dt>
          <dd>{count(verification.unsealed)}</dd>
          <dt>Oldest ones deleted</dt>
          <dd>{count(verification.dropped)}</dd>
        </dl>
        {lastSeal && (
          <>
            <p>Keep the last seal in another location. With it you notice even if somebody makes all seals again.</p>
            <code class="command">{lastSeal}</code>
          </>
        )}
      </section>
    </>
  );
}
