// The user's identity in the cluster, how it was established, and the rules that apply to it.

import { Fragment, type ComponentChildren, type JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { Table } from '../../components/Table';
import { pluralize, shellQuote, time } from '../../format';
import { Policy, type WhoAmIResponse } from '../../generated/meshstore/v1/policy_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { HELD_RULE_COLUMNS } from './fields';

const METHODS = new Map([
  ['none', 'nothing: this node asks for no login'],
  ['token', 'a token of this cluster'],
  ['jwt', 'a JWT'],
]);
/** A longer list of groups is collapsed, so that the rules stay visible. */
const MAX_UNFOLDED_GROUPS = 10;

export function WhoAmI(): JSX.Element {
  const read = useRead((call) => client(Policy).whoAmI({}, call), [], { everyMs: 2_000 });
  return (
    <Loaded read={read}>
      {(identity) => (
        <>
          <IdentityCard identity={identity} />
          <h2>Your rules</h2>
          {identity.held.length > 0 ? (
            <Table label="Your rules" columns={HELD_RULE_COLUMNS} rows={identity.held} />
          ) : (
            <Empty command={`meshstore policy grant ${shellQuote(identity.principal)} role reader`}>
              Nothing is granted to you. An operator can change that:
            </Empty>
          )}
        </>
      )}
    </Loaded>
  );
}

function IdentityCard({ identity }: { identity: WhoAmIResponse }): JSX.Element {
  const { principal, method, issuer, subject, rule, expiresAtMs, groups, roles } = identity;
  const facts: Record<string, ComponentChildren> = {
    'Known by': METHODS.get(method) ?? method,
    Issuer: issuer,
    Subject: subject,
    'Named by the rule': rule && <code>{rule}</code>,
    'Login ends': expiresAtMs !== undefined && <time>{time(expiresAtMs)}</time>,
    Groups: groups.length > 0 && <Groups groups={groups} />,
    'Roles of the groups': roles.join(', '),
  };
  return (
    <section class="card" aria-label="Your identity">
      <h2>You are {principal}</h2>
      <dl class="facts">
        {Object.entries(facts)
          .filter(([, value]) => value)
          .map(([name, value]) => (
            <Fragment key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </Fragment>
          ))}
      </dl>
    </section>
  );
}

function Groups({ groups }: { groups: string[] }): JSX.Element {
  if (groups.length <= MAX_UNFOLDED_GROUPS) return <>{groups.join(', ')}</>;
  return (
    <details>
      <summary>{pluralize(groups.length, 'group')}</summary>
      {groups.join(', ')}
    </details>
  );
}
