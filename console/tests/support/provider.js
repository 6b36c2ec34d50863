// A real OpenID provider (oidc-provider) on loopback. Its name is `localhost`, so to a browser it is another site than the nodes.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

import { Provider } from 'oidc-provider';

import { freeAddress } from '../../../clients/javascript/tests/support/cluster.js';
import { HOSTILE } from './browser.js';

/** In place of the library's own pages, which load a font from the internet. */
const FORM = `<!doctype html><title>Provider</title><link rel="icon" href="data:,">
<form method="post"><label>User <input name="user"></label><button>Sign in</button><button name="deny">Deny</button></form>`;

const HOUR_S = 3_600;

function newKey() {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  return { ...privateKey.export({ format: 'jwk' }), kid: randomUUID() };
}

export class IdentityProvider {
  issuer;
  /** The ID token that was issued last. */
  lastToken;
  /** While this is a list, requests for tokens stall, and their responses are collected in it. */
  stalled;
  #groups;
  #clients = [];
  #keys = [newKey()];
  #provider;
  #server = createServer((request, response) => this.#respond(request, response));

  /** `groups` has the groups of each user. A user is an email address, and needs no password. */
  static async start(groups = {}) {
    const started = new IdentityProvider();
    started.issuer = `http://${(await freeAddress()).replace('127.0.0.1', 'localhost')}`;
    started.#groups = groups;
    started.#configure();
    await started.resume();
    return started;
  }

  /** Replaces the clients. Each is public, unless it says otherwise. */
  register(...clients) {
    this.#clients = clients.map((client) => ({ token_endpoint_auth_method: 'none', ...client }));
    this.#configure();
  }

  /** Signs with a new key from now on, and no longer publishes the old one. */
  rotateKey() {
    this.#keys = [newKey()];
    this.#configure();
  }

  /** An ID token for a client, without a login. `expiresAt` is in seconds since 1970. */
  async issue(user, clientId, { expiresAt } = {}) {
    const client = await this.#provider.Client.find(clientId);
    const token = new this.#provider.IdToken(this.#claims(user), { client });
    token.scope = 'openid email groups';
    return token.issue({ use: 'idtoken', expiresAt });
  }

  async resume() {
    await once(this.#server.listen(new URL(this.issuer).port, '127.0.0.1'), 'listening');
  }

  stop() {
    return new Promise((closed) => this.#server.close(closed).closeAllConnections());
  }

  #claims(user) {
    return { sub: user, email: user, email_verified: true, groups: this.#groups[user] ?? [] };
  }

  #configure() {
    this.#provider = new Provider(this.issuer, {
      clients: this.#clients,
      jwks: { keys: this.#keys },
      claims: { email: ['email', 'email_verified'], profile: ['name'], groups: ['groups'] },
      // Puts the claims of the scopes into the ID token, as the providers of companies do.
      conformIdTokenClaims: false,
      cookies: { keys: [this.issuer] },
      features: { devInteractions: { enabled: false } },
      findAccount: (_, user) => ({ accountId: user, claims: () => this.#claims(user) }),
      pkce: { required: () => true },
      renderError: (context, error) => (context.body = error),
      ttl: { AccessToken: HOUR_S, Grant: HOUR_S, Interaction: HOUR_S, Session: HOUR_S, IdToken: HOUR_S },
    });
    this.#provider.on('grant.success', (context) => (this.lastToken = context.body.id_token));
  }

  #respond(request, response) {
    if (this.stalled && request.url === '/token') return this.stalled.push(response);
    if (!request.url.startsWith('/interaction/')) return this.#provider.callback()(request, response);
    if (request.method === 'GET') return response.setHeader('content-type', 'text/html').end(FORM);
    return this.#signIn(request, response);
  }

  async #signIn(request, response) {
    const fields = new URLSearchParams(await text(request));
    const finish = (result) => this.#provider.interactionFinished(request, response, result);
    if (fields.has('deny')) return finish({ error: 'access_denied', error_description: HOSTILE });
    const { params } = await this.#provider.interactionDetails(request, response);
    const accountId = fields.get('user');
    const grant = new this.#provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return finish({ login: { accountId }, consent: { grantId: await grant.save() } });
  }
}
