// What the current version of a contract says: who owns it, what it is for, and its schemas.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Badge, Empty } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { pluralize, time } from '../../format';
import { fieldsOf, member, nameIn, rolesOf, schemasOf, teamOf, text, type Field } from './document';
import type { Contract } from './items';
import { isPersonal } from './pii';

/** With more schemas than this, all start collapsed. */
const SCHEMAS_OPEN = 3;

export function Facts({ facts }: { facts: Record<string, string> }): JSX.Element {
  const given = Object.entries(facts).filter(([, value]) => value);
  return (
    <dl class="facts">
      {given.map(([name, value]) => [<dt key={name}>{name}</dt>, <dd key={`${name}:`}>{value}</dd>])}
    </dl>
  );
}

export function Overview({ contract }: { contract: Contract }): JSX.Element {
  const { document } = contract;
  const description = member(document, 'description');
  const schemas = schemasOf(document);
  const facts = {
    Purpose: text(description, 'purpose'),
    Usage: text(description, 'usage'),
    Limitations: text(description, 'limitations'),
    Team: contract.owner,
    Members: teamOf(document).join(', '),
    Access: rolesOf(document).join(', '),
    'Personal data': isPersonal(document) ? 'the whole contract' : '',
    Compatibility: contract.compatibility,
    Id: contract.id,
    Changed: `${time(contract.updated_at_ms)} by ${contract.updated_by}`,
  };
  return (
    <>
      <div class="card">
        <Facts facts={facts} />
      </div>
      {schemas.length === 0 && <Empty>It describes no schema.</Empty>}
      {schemas.length > 0 && <h3>{pluralize(schemas.length, 'schema')}</h3>}
      <div>
        {schemas.map((schema) => (
          <Schema key={schema.fieldPath} schema={schema} beginsOpen={schemas.length <= SCHEMAS_OPEN} />
        ))}
      </div>
    </>
  );
}

function Rules({ value }: Field): JSX.Element {
  const rules = {
    key: member(value, 'primaryKey') === true,
    required: member(value, 'required') === true || member(value, 'isNullable') === false,
    unique: member(value, 'unique') === true,
  };
  const given = Object.entries(rules).filter(([, holds]) => holds);
  return (
    <>
      {given.map(([name]) => name).join(', ')} {isPersonal(value) && <Badge tone="warning">personal</Badge>}
    </>
  );
}

function Schema({ schema, beginsOpen }: { schema: Field; beginsOpen: boolean }): JSX.Element {
  const [isOpen, setOpen] = useState(beginsOpen);
  const fields = fieldsOf(schema);
  const columns: Column<Field>[] = [
    { title: 'Field', cell: (field) => <code>{nameIn(schema, field)}</code>, sortBy: ({ fieldPath }) => fieldPath },
    { title: 'Type', cell: ({ value }) => text(value, 'logicalType') },
    { title: 'Stored as', cell: ({ value }) => text(value, 'physicalType') },
    { title: 'Rules', cell: (field) => <Rules {...field} /> },
    { title: 'Description', cell: ({ value }) => text(value, 'description') },
  ];
  return (
    <details class="registry-schema" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <strong>{schema.fieldPath}</strong> <span class="quiet">{pluralize(fields.length, 'field')}</span>{' '}
        {[schema, ...fields].some(({ value }) => isPersonal(value)) && <Badge tone="warning">personal data</Badge>}
      </summary>
      {isOpen && <p class="quiet">{text(schema.value, 'description')}</p>}
      {isOpen && fields.length > 0 && <Table label={`Fields of ${schema.fieldPath}`} columns={columns} rows={fields} />}
    </details>
  );
}
