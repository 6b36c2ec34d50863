// The Registry page: data contracts, their versions and reviews, and where personal data is.

import './registry.css';

import type { JSX } from 'preact';

import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { Tabs } from '../../components/Tabs';
import { useRead } from '../../shell/read';
import { hrefOf, type Route } from '../../shell/route';
import { Contracts } from './Contracts';
import { get } from './items';
import { ContractLink, Status } from './labels';
import { Overview } from './Overview';
import { PersonalData } from './PersonalData';
import { OpenReviews, ReviewsOf } from './Reviews';
import { Versions } from './Versions';

export function RegistryPage(route: Route): JSX.Element {
  const [part, id] = route.path;
  if (part === 'contracts' && id) return <ContractPage key={id} id={id} route={route} />;
  const reviews = part === 'reviews';
  const personal = part === 'personal';
  const tabs = [
    { title: 'Contracts', href: hrefOf(['registry']), isCurrent: !reviews && !personal },
    { title: 'Reviews', href: hrefOf(['registry', 'reviews']), isCurrent: reviews },
    { title: 'Personal data', href: hrefOf(['registry', 'personal']), isCurrent: personal },
  ];
  return (
    <div class="stack registry">
      <h1>Registry</h1>
      <Tabs label="Registry" tabs={tabs} />
      {reviews && <OpenReviews />}
      {personal && <PersonalData />}
      {!reviews && !personal && <Contracts {...route} />}
    </div>
  );
}

function ContractPage({ id, route }: { id: string; route: Route }): JSX.Element {
  const part = ['versions', 'reviews'].find((name) => name === route.path[2]) ?? 'overview';
  const read = useRead((call) => get('contracts', id, call), [id], { reloadOn: part });
  const tabs = ['Overview', 'Versions', 'Reviews'].map((title) => {
    const name = title.toLowerCase();
    return { title, href: hrefOf(['registry', 'contracts', id, name]), isCurrent: name === part };
  });
  const deprecation = read.value?.deprecation;
  return (
    <div class="stack registry">
      <div class="row">
        <h1>
          <a href={hrefOf(['registry'])}>Registry</a> / {read.value?.name || id}
        </h1>
        {read.value && <span class="quiet">{read.value.version}</span>}
        {read.value && <Status status={read.value.status} />}
      </div>
      {deprecation && (
        <Notice tone="warning" title={`Deprecated: ${deprecation.reason}`}>
          {deprecation.replacement && (
            <>
              Use <ContractLink id={deprecation.replacement} /> instead.
            </>
          )}
        </Notice>
      )}
      <Loaded read={read}>
        {(contract) => (
          <>
            <Tabs label="Contract" tabs={tabs} />
            <h2 class="unseen">{tabs.find(({ isCurrent }) => isCurrent)?.title}</h2>
            {part === 'overview' && <Overview contract={contract} />}
            {part === 'versions' && <Versions contract={contract} query={route.query} />}
            {part === 'reviews' && <ReviewsOf contract={contract} onDone={read.reload} />}
          </>
        )}
      </Loaded>
    </div>
  );
}
