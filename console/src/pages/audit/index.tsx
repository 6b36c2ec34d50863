// The Audit page: who did what, who was denied, and whether the audit log is intact.

import './audit.css';

import type { JSX } from 'preact';

import { Tabs } from '../../components/Tabs';
import { hrefOf, type Route } from '../../shell/route';
import { Trail } from './Trail';
import { Verify } from './Verify';

export function AuditPage(route: Route): JSX.Element {
  const showsVerify = route.path[0] === 'verify';
  const showsRefusals = !showsVerify && route.query.get('outcome') === 'refused';
  const tabs = [
    { title: 'Operations', href: hrefOf(['audit']), isCurrent: !showsVerify && !showsRefusals },
    { title: 'Refusals', href: hrefOf(['audit'], { outcome: 'refused' }), isCurrent: showsRefusals },
    { title: 'Verify', href: hrefOf(['audit', 'verify']), isCurrent: showsVerify },
  ];
  return (
    <>
      <h1>Audit</h1>
      <Tabs label="Audit" tabs={tabs} />
      {showsVerify ? <Verify /> : <Trail {...route} />}
    </>
  );
}
