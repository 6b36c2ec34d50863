// The rules and roles that were granted to persons and services.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { FilterForm } from '../../components/FilterForm';
import { Empty } from '../../components/Notice';
import { Paged } from '../../components/Paged';
import { Table, type Column } from '../../components/Table';
import { Policy, type PolicyGrant } from '../../generated/meshstore/v1/policy_pb';
import { client } from '../../shell/api';
import type { Route } from '../../shell/route';
import { GRANTEE_PLACEHOLDER, GRANT_COLUMNS, LifetimeField, ReasonField, integerOf, textOf } from './fields';

export function Rules(route: Route): JSX.Element {
  const [changes, setChanges] = useState(0);
  const reload = (): void => setChanges((before) => before + 1);
  const to = route.query.get('to') ?? '';
  const columns: Column<PolicyGrant>[] = [
    { title: 'To', cell: (grant) => <strong>{grant.to}</strong> },
    { title: 'Granted', cell: ({ granted }) => <code>{granted}</code> },
    ...GRANT_COLUMNS,
    { title: 'Actions', cell: (grant) => <Revoke grant={grant} onDone={reload} /> },
  ];
  return (
    <>
      <div class="row apart">
        <FilterForm route={route} verb="Show" onRepeat={reload}>
          <label>
            Granted to exactly
            <input name="to" placeholder="service/billing" />
          </label>
        </FilterForm>
        <Grant label="Grant…" to={to} granted="" onDone={reload} />
      </div>
      <Paged
        queryKey={[to, changes]}
        fetcher={(cursor, call) => client(Policy).listPolicyGrants({ to, page: { cursor } }, call)}
      >
        {({ grants }) =>
          grants.length > 0 ? (
            <Table label="Grants" columns={columns} rows={grants} rowKey={(one) => `${one.to} ${one.granted}`} />
          ) : (
            <Empty command="meshstore policy grant person/ada role reader">
              Nothing is granted{to ? ` to ${to}` : ' yet'}.
            </Empty>
          )
        }
      </Paged>
    </>
  );
}

interface GrantProps {
  label: string;
  /** The initial values of the fields `to` and `granted`. */
  to: string;
  granted: string;
  onDone: () => void;
}

export function Grant({ label, to, granted, onDone }: GrantProps): JSX.Element {
  const send = (fields: FormData): Promise<unknown> =>
    client(Policy).grant({
      to: textOf(fields, 'to'),
      granted: textOf(fields, 'granted'),
      reason: textOf(fields, 'reason'),
      ttlMs: integerOf(fields, 'ttl'),
    });
  return (
    <ChangeButton label={label} title="Grant a rule or a role" verb="Grant" send={send} onDone={onDone}>
      <label>
        To
        <input name="to" defaultValue={to} placeholder={GRANTEE_PLACEHOLDER} required />
      </label>
      <label>
        Rule or role
        <input name="granted" defaultValue={granted} placeholder="write namespace:billing*, or role reader" required />
      </label>
      <LifetimeField />
      <ReasonField />
    </ChangeButton>
  );
}

function Revoke({ grant: { to, granted }, onDone }: { grant: PolicyGrant; onDone: () => void }): JSX.Element {
  const send = (): Promise<unknown> => client(Policy).revoke({ to, granted });
  return (
    <ChangeButton label="Revoke" title="Revoke this grant?" isDangerous send={send} onDone={onDone}>
      <p>
        {to} loses <code>{granted}</code> at once. Watches and transactions that depend on it end.
      </p>
    </ChangeButton>
  );
}
