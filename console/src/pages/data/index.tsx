// The Data page: what is stored, how large it is, and how it is queried. The first part of the path names the view.

import './data.css';

import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Tabs } from '../../components/Tabs';
import { hrefOf, type Route } from '../../shell/route';
import { Collections } from './Collections';
import { Namespaces } from './Namespaces';
import { Configuration, Messages, State } from './Records';
import { Sizes } from './Sizes';
import { SlowQueries } from './SlowQueries';

const VIEWS: { name: string; title: string; View: (props: Route) => JSX.Element }[] = [
  { name: 'collections', title: 'Collections', View: Collections },
  { name: 'namespaces', title: 'Namespaces', View: Namespaces },
  { name: 'messages', title: 'Messages', View: Messages },
  { name: 'state', title: 'State', View: State },
  { name: 'configuration', title: 'Configuration', View: Configuration },
  { name: 'sizes', title: 'Sizes and growth', View: Sizes },
  { name: 'queries', title: 'Slow queries', View: SlowQueries },
];

export function DataPage(route: Route): JSX.Element {
  const wanted = route.path[0] || 'collections';
  const tabs = VIEWS.map(({ name, title }) => ({ title, href: hrefOf(['data', name]), isCurrent: name === wanted }));
  const View = VIEWS.find(({ name }) => name === wanted)?.View;
  return (
    <>
      <div class="row data-head">
        <h1>Data</h1>
        <Tabs label="Kinds of data" tabs={tabs} />
      </div>
      {View ? <View {...route} /> : <Empty>There is no view “{wanted}”.</Empty>}
    </>
  );
}
