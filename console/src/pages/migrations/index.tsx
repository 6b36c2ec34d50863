// The Migrations page: running migrations with their progress, and the history of each service.

import './migrations.css';

import type { JSX } from 'preact';

import { FilterForm } from '../../components/FilterForm';
import type { Route } from '../../shell/route';
import { Overview } from './Overview';
import { Service } from './Service';

export function MigrationsPage(route: Route): JSX.Element {
  const service = route.query.get('service');
  return (
    <>
      <h1>Migrations</h1>
      <FilterForm route={route} verb="Show">
        <label>
          Service
          <input name="service" placeholder="all" />
        </label>
      </FilterForm>
      {service ? <Service key={service} service={service} /> : <Overview />}
    </>
  );
}
