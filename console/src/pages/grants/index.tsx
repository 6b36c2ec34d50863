// The Grants page, for access control (RBAC): permissions, access requests, and why a call was denied.

import './grants.css';

import type { JSX } from 'preact';

import { Empty, Notice } from '../../components/Notice';
import { Tabs } from '../../components/Tabs';
import { currentNode } from '../../shell/nodes';
import { useObservable } from '../../shell/observable';
import { hrefOf, type Route } from '../../shell/route';
import { Collections } from './Collections';
import { ExplainRefusal } from './ExplainRefusal';
import { Quotas } from './Quotas';
import { Requests } from './Requests';
import { Roles } from './Roles';
import { Rules } from './Rules';
import { WhoAmI } from './WhoAmI';

const PARTS: { name: string; title: string; View: (route: Route) => JSX.Element }[] = [
  { name: 'rules', title: 'Rules', View: Rules },
  { name: 'roles', title: 'Roles', View: Roles },
  { name: 'quotas', title: 'Quotas', View: Quotas },
  { name: 'collections', title: 'Collections', View: Collections },
  { name: 'requests', title: 'Requests', View: Requests },
  { name: 'why', title: 'Why refused?', View: ExplainRefusal },
  { name: 'me', title: 'Who am I?', View: WhoAmI },
];

export function GrantsPage(route: Route): JSX.Element {
  const part = PARTS.find(({ name }) => name === (route.path[0] || 'rules'));
  const tabs = PARTS.map(({ name, title }) => ({
    title,
    href: hrefOf(['grants', name]),
    isCurrent: name === part?.name,
  }));
  const node = useObservable(currentNode);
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
      {part ? <part.View {...route} /> : <Empty>There is nothing at this address.</Empty>}
    </div>
  );
}
