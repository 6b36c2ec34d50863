// Logging in and out, with a token or at an identity provider. The node keeps the token in a cookie that this script cannot read.

import { postWithFreshToken } from './api';
import { PAGE_PATH, PAGE_URL, fetchNode, refreshCurrentNode, type ConsoleNode } from './nodes';
import { Observable } from './observable';

/** The `sessionStorage` key of the route that this tab showed before redirecting to the identity provider. */
const ROUTE_BEFORE_LOGIN = `meshstore route before login ${PAGE_PATH}`;
/** Longer than the poll timeout, because the authorization code is lost if the node does not respond in time. */
const NODE_TIMEOUT_MS = 30_000;

/** Why the last attempt to log in has failed. */
export const loginFailure = new Observable<string | undefined>(undefined);

let hasLoggedOut = false;

async function send(node: ConsoleNode, path: string, body: object): Promise<Response> {
  const response = await postWithFreshToken(node, path, {
    headers: { 'content-type': 'application/json' },
    // The cookie is for the page's path only, so that other applications behind the same proxy do not get it.
    body: JSON.stringify({ ...body, path: PAGE_PATH }),
  });
  if (response.ok) return response;
  const fromProxy = { message: `the server in front of the node responds with HTTP status ${response.status}` };
  throw new Error(((await response.json().catch(() => fromProxy)) as { message: string }).message);
}

/** Sends a request to this node and, best effort, to all others, so that the login state survives a failover. */
async function broadcast(node: ConsoleNode, path: string, body: object): Promise<void> {
  await send(node, path, body);
  const others = node.consoles.filter(({ nodeId }) => nodeId !== node.nodeId);
  await Promise.allSettled(others.map(async ({ url }) => send(await fetchNode(url), path, body)));
  await refreshCurrentNode();
}

async function attempt(logIn: () => Promise<unknown>): Promise<void> {
  loginFailure.value = undefined;
  await logIn().catch((error: Error) => (loginFailure.value = error.message));
}

export function logInWithToken(node: ConsoleNode, token: string): Promise<void> {
  return attempt(() => broadcast(node, '/console/login', { token }));
}

/** Redirects to the identity provider, which redirects back to this page. */
export function startProviderLogin(node: ConsoleNode): Promise<void> {
  // Otherwise the provider's own session would bring back the same user at once, and nobody could choose another account.
  const asksForAccount = hasLoggedOut || loginFailure.value !== undefined;
  return attempt(async () => {
    const { url } = (await (await send(node, '/console/oidc/start', {})).json()) as { url: string };
    sessionStorage.setItem(ROUTE_BEFORE_LOGIN, location.hash);
    location.assign(asksForAccount ? `${url}&prompt=login` : url);
  });
}

/** If the URL contains an identity provider's response, passes it to the node and restores the previous route. */
export async function finishProviderLogin(): Promise<void> {
  const query = new URLSearchParams(location.search);
  if (!query.has('code') && !query.has('error')) return;
  await attempt(async () => {
    // The code must not stay in the history, nor be sent again by a reload.
    const page = new URL(`${PAGE_URL}/`);
    page.hash = sessionStorage.getItem(ROUTE_BEFORE_LOGIN) ?? '';
    sessionStorage.removeItem(ROUTE_BEFORE_LOGIN);
    history.replaceState(null, '', page);
    dispatchEvent(new HashChangeEvent('hashchange'));
    const node = await fetchNode(PAGE_URL, NODE_TIMEOUT_MS);
    await send(node, '/console/oidc/finish', { response: Object.fromEntries(query) });
  });
}

export function logOut(node: ConsoleNode): Promise<void> {
  hasLoggedOut = true;
  return broadcast(node, '/console/logout', {});
}
