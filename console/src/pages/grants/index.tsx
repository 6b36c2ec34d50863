// The page Grants: who may do what, who asks for more, and why somebody was refused.

import './grants.css';

import type { JSX } from 'preact';

import { Empty, Notice } from '../../parts/Notice';
import { Tabs } from '../../parts/Tabs';
import { serving } from '../../shell/nodes';
import { link, type Route } from '../../shell/route';
import { useShared } from '../../shell/shared';
import { Collections } from './Collections';
import { Quotas } from './Quotas';
import { Requests } from './Requests';
import { Roles } from './Roles';
import { Rules } from './Rules';
import { Why } from './Why';

const PARTS: { name: string; title: string; Shown: (place: Route) => JSX.Element }[] = [
  { name: 'rules', title: 'Rules', Shown: Rules },
  { name: 'roles', title: 'Roles', Shown: Roles },
  { name: 'quotas', title: 'Quotas', Shown: Quotas },
  { name: 'collections', title: 'Collections', Shown: Collections },
  { name: 'requests', title: 'Requests', Shown: Requests },
  { name: 'why', title: 'Why refused?', Shown: Why },
];

export function GrantsPage(place: Route): JSX.Element {
  const part = PARTS.find(({ name }) => name === (place.path[0] || 'rules'));
  const tabs = PARTS.map(({ name, title }) => ({
    title,
    href: link(['grants', name]),
    isCurrent: name === part?.name,
  }));
  const node = useShared(serving);
  return (
    <div class="stack grants">
      <h1>Grants</h1>
      <Tabs label="Grants" tabs={tabs} />
      {!node?.authenticates && (
        <Notice tone="plain" title="This node does not know its callers">
          Whoever reaches it may do everything. Rules and roles are kept, and count once the cluster has{' '}
          <code>[tls]</code>.
        </Notice>
      )}
      {part ? <part.Shown {...place} /> : <Empty>There is nothing at this address.</Empty>}
    </div>
  );
}
