// What a collection declares: its schema field by field, its indexes and its limits.

import type { JSX } from 'preact';

import { Badge, Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { bytes, count, duration, pluralize, time } from '../../format';
import type { Collection, DocumentIndexStatus } from '../../generated/meshstore/v1/broker_pb';
import { hrefOf } from '../../shell/route';
import type { Fields } from './completion';
import { WholeContent } from './Content';
import { members, typeOf, unquote } from './json';
import { formatOrder } from './querySyntax';

type Field = { path: string; rules: Map<string, string> };

const LEVELS = new Map([
  ['strict', 'Documents that do not fit are refused.'],
  ['warn', 'Documents that do not fit are accepted, and a warning is logged.'],
  ['off', 'Documents are not checked.'],
]);

function fieldsOf({ schemaJson }: Collection): Field[] {
  const fields = members(members(schemaJson).get('fields') ?? '');
  return Array.from(fields, ([path, rules]) => ({ path, rules: members(rules) }));
}

/** The fields that the indexes, the hint and the schema name. */
export function declaredFields(collection: Collection): Fields {
  const fields: Fields = new Map();
  const add = (path: string, type = '', values: Iterable<string> = []): unknown =>
    fields.set(path, { type, values: new Set(values) });
  add('_id', 'string');
  for (const { path, rules } of fieldsOf(collection)) {
    add(path, unquote(rules.get('type') ?? ''), members(rules.get('enum') ?? '').values());
  }
  const indexed = collection.indexes.flatMap(({ index }) => index?.fields.map(({ field }) => field) ?? []);
  for (const path of [...indexed, ...members(collection.schemaHintJson).keys()]) if (!fields.has(path)) add(path);
  return fields;
}

export function IndexState({ status }: { status: DocumentIndexStatus }): JSX.Element {
  if (status.ready) return <Badge tone="good">ready</Badge>;
  if (!status.failed) return <Badge tone="warning">being built: {pluralize(status.built, 'document')} read</Badge>;
  return (
    <>
      <Badge tone="bad">failed</Badge> {status.failed}
    </>
  );
}

function Rules({ rules, owner }: { rules: Field['rules']; owner: string }): JSX.Element {
  const shown = [...rules].filter(([name, json]) => name !== 'type' && (json !== 'false' || name === 'default'));
  const target = (name: string): string =>
    hrefOf(['data', 'collections', name.includes('.') ? name : `${owner}.${name}`]);
  return (
    <div class="row">
      {shown.map(([name, json]) => {
        if (json === 'true' && name !== 'default') return <Badge key={name}>{name}</Badge>;
        const isLink = name === 'references' && typeOf(json) === 'string';
        return (
          <span key={name}>
            <span class="quiet">{name}</span>{' '}
            {isLink ? <a href={target(unquote(json))}>{unquote(json)}</a> : <code>{json}</code>}
          </span>
        );
      })}
    </div>
  );
}

function DeclaredSchema({ collection }: { collection: Collection }): JSX.Element {
  const schema = members(collection.schemaJson);
  const setting = (name: string): string => unquote(schema.get(name) ?? '');
  const columns: Column<Field>[] = [
    { title: 'Field', cell: ({ path }) => <code>{path}</code> },
    { title: 'Type', cell: ({ rules }) => unquote(rules.get('type') ?? '"any"') },
    { title: 'Rules', cell: ({ rules }) => <Rules rules={rules} owner={collection.owner} /> },
  ];
  const checks = [...members(schema.get('checks') ?? '').values()].map(members).map((check) => ({
    name: unquote(check.get('name') ?? ''),
    rule: unquote(check.get('that') ?? check.get('filter') ?? ''),
  }));
  return (
    <>
      <p>
        {LEVELS.get(setting('level') || 'strict')}{' '}
        {setting('closed') === 'true' ? 'There may be no other fields.' : 'There may be other fields, too.'}{' '}
        {setting('primaryKey') && `The field ${setting('primaryKey')} is the id.`}{' '}
        {setting('ownerField') && `Each document belongs to the caller in its field ${setting('ownerField')}.`}
      </p>
      <Table label="Fields" columns={columns} rows={fieldsOf(collection)} />
      {checks.length > 0 && (
        <Table
          label="Checks"
          rows={checks}
          columns={[
            { title: 'Check', cell: ({ name }) => name },
            { title: 'Must hold', cell: ({ rule }) => <code>{rule}</code> },
          ]}
        />
      )}
      <AsJson title="The schema as JSON" text={collection.schemaJson} />
    </>
  );
}

function AsJson({ title, text }: { title: string; text: string }): JSX.Element {
  return (
    <details>
      <summary>{title}</summary>
      <div class="card">
        <WholeContent content={{ kind: 'json', text }} />
      </div>
    </details>
  );
}

const INDEXES: Column<DocumentIndexStatus>[] = [
  { title: 'Index', cell: ({ index }) => index?.name },
  { title: 'Fields', cell: ({ index }) => <code>{formatOrder(index?.fields ?? [])}</code> },
  {
    title: 'Kind',
    cell: ({ index }) => {
      const kind = index?.text ? `text (${index.text.language || 'english'})` : index?.unique ? 'unique' : 'ordinary';
      return index?.filterJson ? `${kind}, only of ${index.filterJson}` : kind;
    },
  },
  { title: 'State', cell: (status) => <IndexState status={status} /> },
];

export function Schema({ collection }: { collection: Collection }): JSX.Element {
  const { name, schemaJson, schemaHintJson, indexes, settings, createdAtMs } = collection;
  return (
    <>
      <h3>Schema</h3>
      {schemaJson ? (
        <DeclaredSchema collection={collection} />
      ) : (
        <Empty command={`meshstore broker declare ${name} --schema @schema.yaml`}>
          This collection has no schema: it takes any JSON object.
        </Empty>
      )}
      {schemaHintJson && <AsJson title="The owner's description of the fields" text={schemaHintJson} />}
      <h3>Indexes</h3>
      {indexes.length > 0 ? (
        <Table label="Indexes" columns={INDEXES} rows={indexes} />
      ) : (
        <Empty command={`meshstore broker declare ${name} --index FIELD`}>Only the ids have an index.</Empty>
      )}
      <h3>Settings</h3>
      <dl class="facts">
        <dt>Most documents</dt>
        <dd>{settings?.maxDocuments ? count(settings.maxDocuments) : 'no limit'}</dd>
        <dt>Greatest size</dt>
        <dd>{settings?.maxBytes ? bytes(settings.maxBytes) : 'no limit'}</dd>
        <dt>Documents expire</dt>
        <dd>{settings?.ttlMs ? `${duration(settings.ttlMs)} after their last write` : 'never'}</dd>
        <dt>Created</dt>
        <dd>{time(createdAtMs)}</dd>
      </dl>
    </>
  );
}
