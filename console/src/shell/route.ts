// The router. The URL's hash, `#/page/part/part?name=value`, determines all that a page shows, so that links can be shared.

import { Observable } from './observable';

export interface Route {
  page: string;
  path: string[];
  query: URLSearchParams;
}

function decodeSegment(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function parseLocation(): Route {
  const [pathname = '', ...query] = location.hash.replace(/^#\/?/, '').split('?');
  const [page, ...path] = pathname.split('/').map(decodeSegment);
  return { page: page || 'cluster', path, query: new URLSearchParams(query.join('?')) };
}

export const currentRoute = new Observable(parseLocation());
addEventListener('hashchange', () => (currentRoute.value = parseLocation()));

/** The `href` of a path and a query. Empty values are left out of the query. */
export function hrefOf(path: string[], query: Record<string, string | undefined> = {}): string {
  const parameters = Object.entries(query).filter((pair): pair is [string, string] => Boolean(pair[1]));
  const pathname = `#/${path.map((part) => encodeURIComponent(part.toWellFormed())).join('/')}`;
  return parameters.length > 0 ? `${pathname}?${new URLSearchParams(parameters)}` : pathname;
}

/** The `href` of the current route, with these query parameters changed. */
export function hrefWithQuery(changes: Record<string, string | undefined>): string {
  const { page, path, query } = currentRoute.value;
  return hrefOf([page, ...path], { ...Object.fromEntries(query), ...changes });
}

export function navigate(href: string): void {
  location.hash = href;
}
