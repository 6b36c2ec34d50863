// The versions of a contract, and the differences between any two of them.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Badge, Empty, Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { pluralize, time } from '../../format';
import { allPages } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefWithQuery, navigate } from '../../shell/route';
import { inline } from './document';
import { difference, get, list, type Contract, type Difference, type FieldChange, type Version } from './items';
import { spaced } from './labels';
import { SideBySide } from './SideBySide';

const VERSIONS_SHOWN = 5;
const CHANGES_SHOWN = 25;

export function Versions({ contract, query }: { contract: Contract; query: URLSearchParams }): JSX.Element {
  const filter = { contract_id: contract.id };
  const read = useRead(
    (call) => allPages((cursor) => list('versions', { filter, cursor, limit: 100 }, call)),
    [contract.id, contract.version],
  );
  return (
    <Loaded read={read}>
      {(versions) => {
        const names = versions.map(({ version }) => version);
        const to = query.get('to') || contract.version;
        const from = query.get('from') || (comparedWith(contract, names, to) ?? to);
        const choice = (title: string, name: string, value: string): JSX.Element => (
          <label>
            {title}
            <select
              value={value}
              onChange={(event) => navigate(hrefWithQuery({ from, to, [name]: event.currentTarget.value }))}
            >
              {names.map((version) => (
                <option key={version}>{version}</option>
              ))}
            </select>
          </label>
        );
        return (
          <>
            <History versions={versions} />
            {names.length > 1 && (
              <div class="row">
                {choice('Compare', 'from', from)}
                {choice('With', 'to', to)}
              </div>
            )}
            {from === to ? (
              <Empty>
                {names.length > 1
                  ? 'Choose two different versions, or read the whole contract under Overview.'
                  : 'There is no other version to compare it with.'}
              </Empty>
            ) : (
              <Comparison key={`${from} ${to}`} contract={contract} from={from} to={to} />
            )}
          </>
        );
      }}
    </Loaded>
  );
}

/** The version with which `to` is compared by default. `names` are all versions, the newest first. */
function comparedWith({ version, status, baseline }: Contract, names: string[], to: string): string | undefined {
  const previous = names[names.indexOf(to) + 1];
  if (to !== version) return previous;
  // The previous version of a draft may be a rejected one, whose changes a reviewer must see again.
  const isDraft = ['proposed', 'draft', 'pending_review'].includes(status);
  return baseline || (isDraft ? undefined : previous);
}

/** A table that begins with its first `limit` rows. */
function TruncatedTable<Row>({
  label,
  columns,
  rows,
  limit,
}: {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  limit: number;
}): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  return (
    <>
      <Table label={label} columns={columns} rows={isWhole ? rows : rows.slice(0, limit)} />
      {rows.length > limit && (
        <div class="row">
          <button onClick={() => setWhole(!isWhole)}>
            Show {isWhole ? 'fewer' : `all ${rows.length}`} {label.toLowerCase()}
          </button>
        </div>
      )}
    </>
  );
}

function History({ versions }: { versions: Version[] }): JSX.Element {
  const columns: Column<Version>[] = [
    {
      title: 'Version',
      cell: (one) => (
        <>
          {one === versions.at(-1) ? (
            one.version
          ) : (
            <a href={hrefWithQuery({ from: undefined, to: one.version })}>{one.version}</a>
          )}{' '}
          {one.is_breaking && <Badge tone="bad">breaking</Badge>}
        </>
      ),
    },
    { title: 'Notes', cell: ({ notes }) => notes },
    { title: 'By', cell: (one) => one.created_by },
    { title: 'When', cell: (one) => <time>{time(one.created_at_ms)}</time> },
  ];
  return <TruncatedTable label="Versions" columns={columns} rows={versions} limit={VERSIONS_SHOWN} />;
}

function Comparison({ contract, from, to }: { contract: Contract; from: string; to: string }): JSX.Element {
  const { id, compatibility } = contract;
  const read = useRead(
    (call) =>
      Promise.all([
        difference({ id, from, to }, call),
        get('versions', `${id}@${from}`, call),
        get('versions', `${id}@${to}`, call),
      ]),
    [id, from, to],
  );
  return (
    <Loaded read={read}>
      {([diff, before, after]) => {
        const breaking = diff.changes.filter((change) => change.breaking);
        return (
          <>
            <Verdict between={`From ${from} to ${to}`} diff={diff} compatibility={compatibility} />
            <Changes diff={diff} />
            <SideBySide from={before} to={after} breaking={breaking} />
          </>
        );
      }}
    </Loaded>
  );
}

interface VerdictProps {
  between: string;
  diff: Difference;
  compatibility: string;
}

function Verdict({ between, diff, compatibility }: VerdictProps): JSX.Element {
  const breaking = diff.changes.filter((change) => change.breaking).length;
  const others = diff.sections.filter((section) => section !== 'schema');
  const rest = others.length > 0 && ` Outside of the schemas these sections differ: ${others.join(', ')}.`;
  if (compatibility === 'none') {
    return (
      <Notice tone="warning" title={`${between}: not checked`}>
        The compatibility of the contract is “none”, so no change is marked as breaking.{rest}
      </Notice>
    );
  }
  const verdict = breaking > 0 ? pluralize(breaking, 'breaking change') : 'nothing breaks';
  return (
    <Notice tone={breaking > 0 ? 'bad' : 'good'} title={`${between}: ${verdict}`}>
      The contract promises {compatibility} compatibility.{rest}
    </Notice>
  );
}

function side(value: unknown): JSX.Element | null {
  return value === null ? null : <code>{inline(value)}</code>;
}

const CHANGE_COLUMNS: Column<FieldChange>[] = [
  { title: 'Where', cell: ({ field }) => <code>{field}</code> },
  { title: 'Change', cell: ({ kind }) => spaced(kind) },
  { title: 'Before', cell: ({ from }) => side(from) },
  { title: 'After', cell: ({ to }) => side(to) },
  {
    title: 'For consumers',
    cell: ({ breaking, hint }) =>
      breaking ? (
        <>
          <Badge tone="bad">breaking</Badge> {hint}
        </>
      ) : (
        <span class="quiet">allowed</span>
      ),
  },
];

function Changes({ diff: { changes, details } }: { diff: Difference }): JSX.Element | null {
  const described = details.map((detail) => {
    const kind = detail.from === null ? 'added' : detail.to === null ? 'removed' : 'changed';
    return { ...detail, kind, breaking: false, hint: '' };
  });
  const rows = [...changes, ...described].toSorted((one, other) => Number(other.breaking) - Number(one.breaking));
  if (rows.length === 0) return null;
  return (
    <div class="stack registry-changes">
      <TruncatedTable label="Changes" columns={CHANGE_COLUMNS} rows={rows} limit={CHANGES_SHOWN} />
    </div>
  );
}
