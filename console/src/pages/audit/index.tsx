// The page Audit: who did what, who was refused, and whether the trail is intact.

import './audit.css';

import type { JSX } from 'preact';

import { Tabs } from '../../parts/Tabs';
import { link, type Route } from '../../shell/route';
import { Trail } from './Trail';
import { Verify } from './Verify';

export function AuditPage(place: Route): JSX.Element {
  const verifies = place.path[0] === 'verify';
  const refusals = !verifies && place.query.get('outcome') === 'refused';
  const tabs = [
    { title: 'Operations', href: link(['audit']), isCurrent: !verifies && !refusals },
    { title: 'Refusals', href: link(['audit'], { outcome: 'refused' }), isCurrent: refusals },
    { title: 'Verify', href: link(['audit', 'verify']), isCurrent: verifies },
  ];
  return (
    <>
      <h1>Audit</h1>
      <Tabs label="Audit" tabs={tabs} />
      {verifies ? <Verify /> : <Trail {...place} />}
    </>
  );
}
