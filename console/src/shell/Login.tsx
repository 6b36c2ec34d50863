// Logging in and out. The node keeps the token in a cookie that this script cannot read.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { Notice } from '../components/Notice';
import { PAGE_PATH, PAGE_URL, fetchNode, post, refreshCurrentNode, type ConsoleNode } from './nodes';

/** Sends a request to this node and, best effort, to all others, so that the login state survives a failover. */
async function broadcast(node: ConsoleNode, path: string, body: object): Promise<void> {
  // The cookie is for the page's path only, so that other applications behind the same proxy do not get it.
  const request = {
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ ...body, path: PAGE_PATH }),
  };
  const answer = await post(node, path, request);
  if (!answer.ok) throw new Error(((await answer.json()) as { message: string }).message);
  const others = node.consoles.filter(({ nodeId }) => nodeId !== node.nodeId);
  await Promise.allSettled(others.map(async ({ url }) => post(await fetchNode(url), path, request)));
  await refreshCurrentNode();
}

export function LogOut({ node }: { node: ConsoleNode }): JSX.Element {
  const [failed, setFailed] = useState(false);
  const logOut = (): Promise<void> => broadcast(node, '/console/logout', {}).catch(() => setFailed(true));
  return <button onClick={logOut}>{failed ? 'Not logged out: try again' : 'Log out'}</button>;
}

export function Login({ node }: { node: ConsoleNode }): JSX.Element {
  const [refusal, setRefusal] = useState<string>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const token = String(new FormData(event.target as HTMLFormElement).get('token')).trim();
    broadcast(node, '/console/login', { token }).catch((error: Error) => setRefusal(error.message));
  };
  if (node.url !== PAGE_URL) {
    return (
      <Notice tone="warning" title="The node of this page does not answer">
        You are not logged in at node {node.nodeId}, which does.{' '}
        <a href={`${node.url}/${location.hash}`}>Go on there</a>.
      </Notice>
    );
  }
  return (
    <form class="card login" onSubmit={submit}>
      <h1>Log in to {node.cluster}</h1>
      <label>
        Token
        <input name="token" type="password" autocomplete="current-password" required autofocus />
      </label>
      {refusal && (
        <Notice tone="bad" title="Not logged in">
          {refusal}
        </Notice>
      )}
      <button class="primary">Log in</button>
      <p class="quiet">
        An operator makes tokens with <code>meshstore security token</code>. The console can do what your token allows.
      </p>
    </form>
  );
}
