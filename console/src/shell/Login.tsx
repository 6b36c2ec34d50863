// The form to log in, and the button to log out.

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { Notice } from '../components/Notice';
import { PAGE_URL, type ConsoleNode } from './nodes';
import { useObservable } from './observable';
import { logInWithToken, logOut, loginFailure, startProviderLogin } from './session';

export function LogOut({ node }: { node: ConsoleNode }): JSX.Element {
  const [failed, setFailed] = useState(false);
  // A user is logged in, perhaps through another tab. Clear any earlier failure, or it would show after logout.
  useEffect(() => void (loginFailure.value = undefined), []);
  return (
    <button onClick={() => logOut(node).catch(() => setFailed(true))}>
      {failed ? 'Not logged out: try again' : 'Log out'}
    </button>
  );
}

export function Login({ node }: { node: ConsoleNode }): JSX.Element {
  const failure = useObservable(loginFailure);
  if (node.url !== PAGE_URL) {
    return (
      <Notice tone="warning" title="The node of this page does not respond">
        You are not logged in at node {node.nodeId}, which does.{' '}
        <a href={`${node.url}/${location.hash}`}>Go on there</a>.
      </Notice>
    );
  }
  return (
    <div class="card login">
      <h1>Log in to {node.cluster}</h1>
      {failure && (
        <Notice tone="bad" title="Not logged in">
          {failure}
        </Notice>
      )}
      {!failure && node.loginRefusal && (
        <Notice
          tone="warning"
          title={node.isLoginUndecided ? 'Your login cannot be checked now' : 'Your login has ended'}
        >
          {node.loginRefusal}
        </Notice>
      )}
      {node.issuer && (
        <>
          <ProviderButton node={node} issuer={node.issuer} />
          <p class="quiet divider">or</p>
        </>
      )}
      <TokenForm node={node} isPrimary={!node.issuer} />
    </div>
  );
}

function ProviderButton({ node, issuer }: { node: ConsoleNode; issuer: string }): JSX.Element {
  const [isStarting, setStarting] = useState(false);
  const start = async (): Promise<void> => {
    if (isStarting) return;
    setStarting(true);
    await startProviderLogin(node);
    setStarting(false);
  };
  return (
    <button class="primary" aria-disabled={isStarting} onClick={start} autofocus>
      Log in with {new URL(issuer).host}
    </button>
  );
}

function TokenForm({ node, isPrimary }: { node: ConsoleNode; isPrimary: boolean }): JSX.Element {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    void logInWithToken(node, String(new FormData(event.target as HTMLFormElement).get('token')).trim());
  };
  return (
    <form class="stack" onSubmit={submit}>
      <label>
        Token
        <input name="token" type="password" autocomplete="current-password" required autofocus={isPrimary} />
      </label>
      <button class={isPrimary ? 'primary' : undefined}>Log in</button>
      <p class="quiet">
        A token of <code>meshstore security token</code>, or a JWT of an issuer that the cluster trusts. The console can
        do what your token allows.
      </p>
    </form>
  );
}
