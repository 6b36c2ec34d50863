// Roles: named lists of rules.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Badge } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { Policy, type Role } from '../../generated/meshstore/v1/policy_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { textOf } from './fields';

export function Roles(): JSX.Element {
  const read = useRead(async (call) => (await client(Policy).listRoles({}, call)).roles, []);
  const columns: Column<Role>[] = [
    { title: 'Role', cell: ({ name }) => <strong>{name}</strong>, sortBy: ({ name }) => name },
    { title: 'Purpose', cell: ({ description }) => description },
    {
      title: 'Rules',
      cell: ({ rules }) => (
        <ul class="grants-rules">
          {rules.map((rule, index) => (
            <li key={index}>
              <code>{rule}</code>
            </li>
          ))}
        </ul>
      ),
    },
    {
      title: 'Actions',
      cell: (role) => (role.isSystem ? <Badge>built in</Badge> : <Actions role={role} onDone={read.reload} />),
    },
  ];
  return (
    <Loaded read={read}>
      {(roles) => (
        <>
          <div class="row apart">
            <p class="quiet">A change of a role counts at once for everybody who has it.</p>
            <PutRole onDone={read.reload} />
          </div>
          <Table label="Roles" columns={columns} rows={roles} rowKey={({ name }) => name} />
        </>
      )}
    </Loaded>
  );
}

function Actions({ role, onDone }: { role: Role; onDone: () => void }): JSX.Element {
  const send = (): Promise<unknown> => client(Policy).deleteRole({ name: role.name });
  return (
    <div class="row">
      <PutRole role={role} onDone={onDone} />
      <ChangeButton label="Delete" title={`Delete the role ${role.name}?`} isDangerous send={send} onDone={onDone}>
        <p>Everybody who has it loses it at once.</p>
      </ChangeButton>
    </div>
  );
}

function PutRole({ role: listed, onDone }: { role?: Role; onDone: () => void }): JSX.Element {
  // The role from which the dialog was filled. The list is read again after a conflict, but the dialog keeps its text.
  const [role, setRole] = useState(listed);
  const send = async (fields: FormData): Promise<void> => {
    const lines = textOf(fields, 'rules').split('\n');
    const rules = lines.map((line) => line.trim()).filter(Boolean);
    const name = textOf(fields, 'name');
    const description = textOf(fields, 'description');
    const updateMask = [];
    if (description !== role?.description.trim()) updateMask.push('description');
    if (rules.join('\n') !== role?.rules.join('\n')) updateMask.push('rules');
    if (updateMask.length === 0) return;
    await client(Policy)
      .putRole({ role: { name, description, rules }, updateMask, expected: role ?? {} })
      .finally(onDone);
  };
  const title = role ? `Edit the role ${role.name}` : 'New role';
  return (
    <ChangeButton
      label={role ? 'Edit' : 'New role…'}
      title={title}
      verb="Save"
      send={send}
      onOpen={() => setRole(listed)}
    >
      <label>
        Name
        <input name="name" defaultValue={role?.name} readOnly={role !== undefined} required />
      </label>
      <label>
        Purpose
        <input name="description" defaultValue={role?.description} />
      </label>
      <label>
        Rules, one on each line
        <textarea name="rules" rows={6} defaultValue={role?.rules.join('\n')} placeholder="read config" required />
      </label>
    </ChangeButton>
  );
}
