// Explains a denied call: whether it is allowed now, and all of the caller's rules.

import type { JSX } from 'preact';

import { FilterForm } from '../../components/FilterForm';
import { Loaded } from '../../components/Loaded';
import { Badge, Empty, Notice } from '../../components/Notice';
import { Table, type Column } from '../../components/Table';
import { shellQuote } from '../../format';
import { Policy, type HeldRule } from '../../generated/meshstore/v1/policy_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { HELD_RULE_COLUMNS } from './fields';
import { Grant } from './Rules';

/** Each permission includes those before it. */
const PERMISSIONS = ['read', 'write', 'admin'];

function splitRule(rule: string): [permission: string, resource: string] {
  const [permission = '', ...resource] = rule.split(' ');
  return [permission, resource.join(' ')];
}

/** How a rule relates to the needed one. This only labels the rows; the verdict is the node's. */
function RuleMatch({ rule, needed }: { rule: string; needed: string }): JSX.Element {
  const [heldPermission, heldResource] = splitRule(rule);
  const [neededPermission, neededResource] = splitRule(needed);
  const asPattern = (resource: string): string => (/[:*]/.test(resource) ? resource : `${resource}:*`);
  const heldPattern = asPattern(heldResource);
  const neededPattern = asPattern(neededResource);
  const covers = heldPattern.endsWith('*')
    ? neededPattern.startsWith(heldPattern.slice(0, -1))
    : neededPattern === heldPattern;
  if (!covers) return <span class="quiet">does not cover it</span>;
  const isEnough = PERMISSIONS.indexOf(heldPermission) >= PERMISSIONS.indexOf(neededPermission);
  return <Badge tone={isEnough ? 'good' : 'warning'}>{isEnough ? 'allows it' : `only ${heldPermission}`}</Badge>;
}

export function ExplainRefusal(route: Route): JSX.Element {
  const principal = route.query.get('principal');
  const needed = route.query.get('needed');
  return (
    <>
      <FilterForm route={route} verb="Explain">
        <label>
          Who
          <input name="principal" placeholder="service/billing" required />
        </label>
        <label class="grants-wide">
          Wants to
          <input name="needed" placeholder="write collection:shop.orders" required />
        </label>
      </FilterForm>
      {principal && needed ? (
        <Explanation principal={principal} needed={needed} />
      ) : (
        <Empty>
          Name a caller and a permission, or choose one of the{' '}
          <a href={hrefOf(['audit'], { outcome: 'refused' })}>refusals in the audit trail</a>.
        </Empty>
      )}
    </>
  );
}

function Explanation({ principal, needed }: { principal: string; needed: string }): JSX.Element {
  const read = useRead((call) => client(Policy).explain({ principal, needed }, call), [principal, needed], {
    everyMs: 2_000,
  });
  const columns: Column<HeldRule>[] = [
    ...HELD_RULE_COLUMNS,
    { title: 'For this call', cell: ({ rule }) => <RuleMatch rule={rule} needed={needed} /> },
  ];
  const command = `meshstore policy grant ${[principal, ...splitRule(needed)].map(shellQuote).join(' ')}`;
  return (
    <Loaded read={read}>
      {({ allowed, held }) => (
        <>
          {allowed ? (
            <Notice tone="good" title={`${principal} may ${needed}`}>
              That is so now. If a call was refused, the permission came later, or something else was in the way: a
              review has its reviewers, and a document can have an owner.
            </Notice>
          ) : (
            <Notice tone="bad" title={`${principal} may not ${needed}`} command={command}>
              Everything is denied that was not granted, and no rule covers this. Roles that the groups in a JWT give
              are not counted here. To allow it:
            </Notice>
          )}
          <div class="row apart">
            <h2>Rules of {principal}</h2>
            {!allowed && <Grant label="Grant it…" to={principal} granted={needed} onDone={read.reload} />}
          </div>
          {held.length > 0 ? <Table label="Rules" columns={columns} rows={held} /> : <Empty>No rules at all.</Empty>}
        </>
      )}
    </Loaded>
  );
}
