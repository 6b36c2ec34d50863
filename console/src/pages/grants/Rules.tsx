// The rules and roles that were granted to persons and services.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Policy, type PolicyGrant } from '../../generated/meshstore/v1/policy_pb';
import { Change } from '../../parts/Change';
import { Empty } from '../../parts/Notice';
import { Paged } from '../../parts/Paged';
import { Table, type Column } from '../../parts/Table';
import { client } from '../../shell/api';
import type { Route } from '../../shell/route';
import { Filters } from '../../parts/Filters';
import { GIVEN_COLUMNS, GRANTEES, Lifetime, ReasonField, textOf, wholeOf } from './fields';

export function Rules(place: Route): JSX.Element {
  const [changes, setChanges] = useState(0);
  const changed = (): void => setChanges((before) => before + 1);
  const to = place.query.get('to') ?? '';
  const columns: Column<PolicyGrant>[] = [
    { title: 'To', cell: (grant) => <strong>{grant.to}</strong> },
    { title: 'Granted', cell: ({ granted }) => <code>{granted}</code> },
    ...GIVEN_COLUMNS,
    { title: 'Actions', cell: (grant) => <Revoke grant={grant} onDone={changed} /> },
  ];
  return (
    <>
      <div class="row apart">
        <Filters place={place} verb="Show" onRepeat={changed}>
          <label>
            Granted to exactly
            <input name="to" placeholder="service/billing" />
          </label>
        </Filters>
        <Grant label="Grant…" to={to} granted="" onDone={changed} />
      </div>
      <Paged
        question={[to, changes]}
        ask={(cursor, call) => client(Policy).listPolicyGrants({ to, page: { cursor } }, call)}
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
  /** What the fields hold at first. */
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
      ttlMs: wholeOf(fields, 'ttl'),
    });
  return (
    <Change label={label} title="Grant a rule or a role" verb="Grant" send={send} onDone={onDone}>
      <label>
        To
        <input name="to" defaultValue={to} placeholder={GRANTEES} required />
      </label>
      <label>
        Rule or role
        <input name="granted" defaultValue={granted} placeholder="write namespace:billing*, or role reader" required />
      </label>
      <Lifetime />
      <ReasonField />
    </Change>
  );
}

function Revoke({ grant: { to, granted }, onDone }: { grant: PolicyGrant; onDone: () => void }): JSX.Element {
  const send = (): Promise<unknown> => client(Policy).revoke({ to, granted });
  return (
    <Change label="Revoke" title="Revoke this grant?" isDangerous send={send} onDone={onDone}>
      <p>
        {to} loses <code>{granted}</code> at once. Watches and transactions that depend on it end.
      </p>
    </Change>
  );
}
