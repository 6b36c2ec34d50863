// One migration: its state, its progress, its steps, and the buttons that pause, resume, cancel or undo it.

import { Code, ConnectError } from '@connectrpc/connect';
import { parse, stringify } from 'lossless-json';
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Badge, Notice } from '../../components/Notice';
import { count, pluralize, time } from '../../format';
import {
  MigrationState,
  MigrationSteer,
  Migrations,
  type BeginMigrationResponse,
  type Migration,
} from '../../generated/meshstore/v1/migrations_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { failureOf, isUnderWay, stateOf } from './state';

/** A step is an object with one member, whose name is the kind of change. */
type Step = Record<string, unknown>;

interface MigrationFile {
  description?: string;
  up: Step[];
  down: Step[] | 'irreversible';
}

interface CardProps {
  service: string;
  migration: Migration;
  /** Whether this is the last applied migration, and none is in progress. */
  isLast?: boolean;
  onChange: () => void;
}

export function Card(props: CardProps): JSX.Element {
  const { service, migration, isLast } = props;
  const { version, name, author, begunAtMs, changedAtMs, back, work } = migration;
  const { description, up, down } = parse(migration.migrationJson) as MigrationFile;
  const { words, tone } = stateOf(migration);
  const failure = failureOf(migration);
  return (
    <article class="card migration" aria-label={`Migration ${version} of ${service}`}>
      <div class="row apart">
        <div class="row">
          <h3>
            {service} {String(version)}: {name}
          </h3>
          <span role="status">
            <Badge tone={tone}>{words}</Badge>
          </span>
        </div>
        {isUnderWay(migration) && <Controls {...props} />}
        {isLast && Array.isArray(down) && <Undo {...props} />}
      </div>
      {description && <p>{description}</p>}
      {failure && (
        <Notice tone="warning" title={`${back ? 'Not undone' : 'Not applied'}, and nothing was changed`}>
          {failure}
        </Notice>
      )}
      {isUnderWay(migration) &&
        work.map(({ collection, done, documents }) => (
          <Progress key={collection} of={collection} done={done} all={documents} />
        ))}
      <p class="quiet">
        By {author}, first begun {time(begunAtMs)}.{!isUnderWay(migration) && ` Ended ${time(changedAtMs)}.`}
      </p>
      <details>
        <summary>
          {pluralize(up.length, 'step')}
          {Array.isArray(down) ? ', and the way back' : '; it cannot be undone'}
        </summary>
        <Steps title="Up" steps={up} />
        {Array.isArray(down) && <Steps title="Down" steps={down} />}
      </details>
    </article>
  );
}

/** A progress bar for a job that scans documents. */
export function Progress({ of, done, all }: { of: string; done: bigint; all: bigint }): JSX.Element {
  // Documents may be deleted after they were read.
  const total = all > done ? all : done;
  const percent = total > 0n ? Number((100n * done) / total) : 0;
  return (
    <div class="migration-work">
      <div class="row apart">
        <span>{of}</span>
        <span>
          {count(done)} of {pluralize(total, 'document')}, <strong>{percent} %</strong>
        </span>
      </div>
      <progress aria-label={of} max={100} value={percent} />
    </div>
  );
}

function Steps({ title, steps }: { title: string; steps: Step[] }): JSX.Element {
  return (
    <>
      <p class="quiet">{title}</p>
      <ol class="migration-steps">
        {steps.flatMap(Object.entries).map(([kind, given], index) => (
          <li key={index}>
            <strong>{kind}</strong> <code>{stringify(given)}</code>
          </li>
        ))}
      </ol>
    </>
  );
}

function Controls({ service, migration, onChange }: CardProps): JSX.Element {
  const controlProps = (steer: MigrationSteer, label: string) => ({
    label,
    title: `${label} migration ${migration.version} of ${service}?`,
    send: () => client(Migrations).steerMigration({ service, steer }),
    onDone: onChange,
  });
  // The keys keep an open Pause dialog from becoming Resume, or vice versa, when somebody else changes the state.
  return (
    <div class="row">
      {migration.state === MigrationState.PAUSED ? (
        <ChangeButton key="resume" {...controlProps(MigrationSteer.RESUME, 'Resume')}>
          <p>It goes on where it stopped, and takes effect when all documents are checked.</p>
        </ChangeButton>
      ) : (
        <ChangeButton key="pause" {...controlProps(MigrationSteer.PAUSE, 'Pause')}>
          <p>No more documents are checked until you resume it. Writes must still fit both versions.</p>
        </ChangeButton>
      )}
      <ChangeButton {...controlProps(MigrationSteer.CANCEL, 'Give up')} isDangerous>
        <p>It is cancelled, and the collections stay as they were. It can be begun again.</p>
      </ChangeButton>
    </div>
  );
}

function planUndo(service: string, version: bigint, call: { signal: AbortSignal }): Promise<BeginMigrationResponse> {
  return client(Migrations).undoMigration({ service, version, dryRun: true }, call);
}

function Undo({ service, migration: { version }, onChange }: CardProps): JSX.Element {
  const [refusals, setRefusals] = useState(0);
  const send = async (fields: FormData, closed: AbortSignal): Promise<void> => {
    // The plan may not be shown yet, or documents may have been written since it was made.
    if (!fields.has('destroy') && (await planUndo(service, version, { signal: closed })).losses.length > 0) {
      setRefusals(refusals + 1);
      throw new ConnectError('This would destroy data, so it needs your confirmation.', Code.FailedPrecondition);
    }
    await client(Migrations).undoMigration({ service, version });
  };
  return (
    <ChangeButton
      label="Undo"
      title={`Undo migration ${version} of ${service}?`}
      isDangerous
      send={send}
      onDone={onChange}
    >
      <UndoPlan key={refusals} service={service} version={version} />
    </ChangeButton>
  );
}

function UndoPlan({ service, version }: { service: string; version: bigint }): JSX.Element {
  const read = useRead((call) => planUndo(service, version, call), [service, version]);
  return (
    <Loaded read={read}>
      {({ changes, losses }) => (
        <>
          <p>{changes.length > 0 ? 'This is what happens:' : 'Only the version goes back; no collection changes.'}</p>
          <ol class="migration-steps">
            {changes.map(({ change, breaking }, index) => (
              <li key={index}>
                {change} {breaking && <Badge tone="bad">breaking</Badge>}
              </li>
            ))}
          </ol>
          {losses.length > 0 && (
            <>
              {losses.map((loss, index) => (
                <Notice key={index} tone="bad" title={loss} />
              ))}
              <label class="migration-confirm">
                <input type="checkbox" name="destroy" required />
                Destroy this data
              </label>
            </>
          )}
        </>
      )}
    </Loaded>
  );
}
