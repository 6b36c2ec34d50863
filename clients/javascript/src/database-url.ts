// The connection strings of databases, which hold passwords. The class `URL` cannot read those with several hosts.

import { invalid } from './errors.js';
import { nonEmptyText, type Check } from './input.js';

/**
 * An `@` after the hosts is refused. It belongs to a password with `/`, `?` or `#`, part of which a driver would mistake for the
 * host.
 */
const PARTS =
  /^(?<scheme>[a-z+]+):\/\/(?:(?<user>[^:/?#]*)(?::(?<password>[^/?#]*))?@)?(?<location>[^@?]*)(?<query>\?[^@]*)?$/;
const SECRET_PARAMETER = /[?&][^=&]*(?:password|secret|token|properties)[^=&]*=([^&]*)/gi;

export function databaseUrl(schemes: readonly string[]): Check<string> {
  return (value, argument) => {
    const url = nonEmptyText(value, argument).trim();
    const beginnings = schemes.map((scheme) => `${scheme}://`);
    if (!beginnings.some((one) => url.startsWith(one)))
      throw invalid(argument, `must begin with ${beginnings.join(' or ')}`);
    if (!PARTS.test(url) || url.split('@').length > 2 || decoded(url) === undefined) {
      throw invalid(
        argument,
        'must have @ / ? # % in its user, password and parameters escaped; use encodeURIComponent',
      );
    }
    return url;
  };
}

/** The URL without its password and its parameters. */
export function publicUrl(url: string): string {
  const { scheme, user, location } = PARTS.exec(url)?.groups ?? {};
  return `${scheme}://${user ? `${user}@` : ''}${location}`;
}

/** The passwords in a URL, in both encoded and decoded form. */
export function secretsOf(url: string): string[] {
  const { password = '', query = '' } = PARTS.exec(url)?.groups ?? {};
  const written = [password, ...Array.from(query.matchAll(SECRET_PARAMETER), ([, value = '']) => value)];
  return written.flatMap((secret) => [secret, decoded(secret) ?? '']).filter(Boolean);
}

function decoded(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined;
  }
}
