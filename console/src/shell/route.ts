// Where the user is: `#/page/part/part?name=value`. Everything that a page shows follows from it, so that links can be shared.

import { Shared } from './shared';

export interface Route {
  page: string;
  path: string[];
  query: URLSearchParams;
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function current(): Route {
  const [place = '', ...query] = location.hash.replace(/^#\/?/, '').split('?');
  const [page, ...path] = place.split('/').map(decoded);
  return { page: page || 'cluster', path, query: new URLSearchParams(query.join('?')) };
}

export const route = new Shared(current());
addEventListener('hashchange', () => (route.value = current()));

/** The `href` of a place. Empty values are left out of the query. */
export function link(path: string[], query: Record<string, string | undefined> = {}): string {
  const given = Object.entries(query).filter((pair): pair is [string, string] => Boolean(pair[1]));
  const place = `#/${path.map((part) => encodeURIComponent(part.toWellFormed())).join('/')}`;
  return given.length > 0 ? `${place}?${new URLSearchParams(given)}` : place;
}

/** The `href` of the current place, with these parts of the query changed. */
export function linkHere(changed: Record<string, string | undefined>): string {
  const { page, path, query } = route.value;
  return link([page, ...path], { ...Object.fromEntries(query), ...changed });
}

export function go(href: string): void {
  location.hash = href;
}
