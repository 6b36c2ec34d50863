// The bearer token of a client: a fixed one, or whatever the function `getToken` returns for each request.

import { invalid, MeshstoreError, Unauthenticated, Unavailable } from '../../errors.js';
import type { ClusterOptions } from '../../options.js';
import { abortable, type Signals } from '../../waiting.js';

/** Gets the token for each attempt of one call or watch. If a node rejects the token, it is refreshed once. */
export class TokenSource {
  readonly #options: ClusterOptions;
  #state: 'unrefused' | 'refused' | 'refreshed' = 'unrefused';

  constructor(options: ClusterOptions) {
    this.#options = options;
  }

  /** The header with the token, if there is one. Throws `Unavailable` if `getToken` fails or takes longer than `timeoutMs`. */
  async header(timeoutMs: number, signals: Signals): Promise<Record<string, string>> {
    const token = this.#options.token ?? (await this.#get(timeoutMs, signals));
    return token ? { authorization: `Bearer ${token}` } : {};
  }

  /** Whether a retry with a fresh token may succeed after this error. If so, the next `header` call refreshes it. */
  refreshAfter(error: MeshstoreError): boolean {
    if (!(error instanceof Unauthenticated) || !this.#options.getToken || this.#state !== 'unrefused') return false;
    this.#state = 'refused';
    return true;
  }

  /** Notes that a node has accepted the token, so it may be refreshed again when it expires. */
  markAccepted(): void {
    this.#state = 'unrefused';
  }

  async #get(timeoutMs: number, signals: Signals): Promise<string | undefined> {
    const { getToken } = this.#options;
    if (!getToken) return undefined;
    const refresh = this.#state === 'refused';
    try {
      const token = await abortable([...signals, AbortSignal.timeout(timeoutMs)], async () => getToken({ refresh }));
      if (refresh) this.#state = 'refreshed';
      return token;
    } catch (error) {
      throw error instanceof MeshstoreError ? error : new Unavailable(`getToken has failed: ${String(error)}`);
    }
  }
}

/** Throws `InvalidArgument` for credentials that `fetch` cannot use, or would send in plain text. */
export function checkCredentials({ addresses = [], tls, tlsFiles, token, tokenFile, getToken }: ClusterOptions): void {
  if (tls || tlsFiles) {
    throw invalid(
      tls ? 'tls' : 'tlsFiles',
      'needs the entry for Node.js; give addresses with https://, and trust their authority',
    );
  }
  if (tokenFile) throw invalid('tokenFile', 'needs the entry for Node.js; give a token, or the function getToken');
  if ((token || getToken) && !addresses.every((address) => address.startsWith('https://'))) {
    throw invalid('token', 'needs addresses with https://, because it would be sent in plain text otherwise');
  }
}
