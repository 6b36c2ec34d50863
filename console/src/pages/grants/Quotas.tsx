// Quotas: rate limits of callers, and storage limits of services.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { bytes, count } from '../../format';
import { Policy, type Quota } from '../../generated/meshstore/v1/policy_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { GRANTEE_PLACEHOLDER, integerOf, textOf } from './fields';

const LIMITS = [
  { name: 'callsPerSecond', field: 'calls_per_second', title: 'Requests per second on each node' },
  { name: 'maxDocuments', field: 'max_documents', title: 'Documents' },
  { name: 'maxBytes', field: 'max_bytes', title: 'Bytes' },
] as const;

const LIMIT_COLUMNS = LIMITS.map(({ name, title }): Column<Quota> => {
  const cell = ({ [name]: limit }: Quota): JSX.Element | string => {
    if (!limit) return <span class="quiet">no limit</span>;
    return name === 'maxBytes' ? `${count(limit)} (${bytes(limit)})` : count(limit);
  };
  return { title, cell, isNumber: true, sortBy: (quota) => quota[name] || Infinity };
});

export function Quotas(): JSX.Element {
  const read = useRead(async (call) => (await client(Policy).listQuotas({}, call)).quotas, []);
  const columns: Column<Quota>[] = [
    { title: 'Of', cell: ({ of }) => <strong>{of}</strong>, sortBy: ({ of }) => of },
    ...LIMIT_COLUMNS,
    { title: 'Actions', cell: (quota) => <Actions quota={quota} onDone={read.reload} /> },
  ];
  return (
    <Loaded read={read}>
      {(quotas) => (
        <>
          <div class="row apart">
            <p class="quiet">The most specific quota counts: service/billing before service/* before *.</p>
            <PutQuota onDone={read.reload} />
          </div>
          {quotas.length > 0 ? (
            <Table label="Quotas" columns={columns} rows={quotas} rowKey={({ of }) => of} />
          ) : (
            <Empty command="meshstore policy quota put service/billing --calls 500">Nobody has a quota.</Empty>
          )}
        </>
      )}
    </Loaded>
  );
}

function Actions({ quota, onDone }: { quota: Quota; onDone: () => void }): JSX.Element {
  const send = (): Promise<unknown> => client(Policy).deleteQuota({ of: quota.of });
  return (
    <div class="row">
      <PutQuota quota={quota} onDone={onDone} />
      <ChangeButton label="Delete" title={`Delete the quota of ${quota.of}?`} isDangerous send={send} onDone={onDone}>
        <p>A more general quota counts then, if there is one.</p>
      </ChangeButton>
    </div>
  );
}

function PutQuota({ quota: listed, onDone }: { quota?: Quota; onDone: () => void }): JSX.Element {
  // The quota from which the dialog was filled. The list is read again after a conflict, but the dialog keeps its numbers.
  const [quota, setQuota] = useState(listed);
  const send = async (fields: FormData): Promise<void> => {
    const edited = LIMITS.filter(({ name }) => integerOf(fields, name) !== BigInt(quota?.[name] ?? 0));
    if (quota && edited.length === 0) return;
    await client(Policy)
      .putQuota({
        updateMask: edited.map(({ field }) => field),
        quota: {
          of: textOf(fields, 'of'),
          callsPerSecond: Number(integerOf(fields, 'callsPerSecond')),
          maxDocuments: integerOf(fields, 'maxDocuments'),
          maxBytes: integerOf(fields, 'maxBytes'),
        },
        expected: quota ?? {},
      })
      .finally(onDone);
  };
  const heading = quota ? `Edit the quota of ${quota.of}` : 'New quota';
  return (
    <ChangeButton
      label={quota ? 'Edit' : 'New quota…'}
      title={heading}
      verb="Save"
      send={send}
      onOpen={() => setQuota(listed)}
    >
      <label>
        Of
        <input
          name="of"
          defaultValue={quota?.of}
          readOnly={quota !== undefined}
          placeholder={GRANTEE_PLACEHOLDER}
          required
        />
      </label>
      {LIMITS.map(({ name, title }) => (
        <label key={name}>
          {title}
          <input
            name={name}
            defaultValue={String(quota?.[name] || '')}
            inputMode="numeric"
            pattern={name === 'callsPerSecond' ? '[0-9]{1,9}' : '[0-9]{1,19}'}
            title="A whole number"
            placeholder="no limit"
          />
        </label>
      ))}
    </ChangeButton>
  );
}
