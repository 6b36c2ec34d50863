// The page Migrations: what runs and how far it is, and the history of each service.

import './migrations.css';

import type { JSX } from 'preact';

import type { Route } from '../../shell/route';
import { Filters } from '../../parts/Filters';
import { Overview } from './Overview';
import { Service } from './Service';

export function MigrationsPage(place: Route): JSX.Element {
  const service = place.query.get('service');
  return (
    <>
      <h1>Migrations</h1>
      <Filters place={place} verb="Show">
        <label>
          Service
          <input name="service" placeholder="all" />
        </label>
      </Filters>
      {service ? <Service key={service} service={service} /> : <Overview />}
    </>
  );
}
