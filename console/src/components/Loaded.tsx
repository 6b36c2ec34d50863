// Shows the result of a read: its value, its error, or that it is loading.

import { Code, type ConnectError } from '@connectrpc/connect';
import type { ComponentChildren, JSX } from 'preact';

import { isTransient } from '../shell/api';
import { useObservable } from '../shell/observable';
import { lacksQuorum } from '../shell/quorum';
import type { Read } from '../shell/read';
import { Notice } from './Notice';

export function Failure({ error }: { error: ConnectError }): JSX.Element {
  // The error itself would only report a timeout.
  if (useObservable(lacksQuorum) && isTransient(error)) {
    return <Notice tone="warning" title="This cannot be read without a quorum" />;
  }
  const isDenied = error.code === Code.PermissionDenied;
  return (
    <Notice tone={isDenied ? 'warning' : 'bad'} title={isDenied ? 'Not permitted' : 'Failed'}>
      {error.rawMessage}
    </Notice>
  );
}

export function Loaded<T>({
  read,
  children,
}: {
  read: Read<T>;
  children: (value: T) => ComponentChildren;
}): JSX.Element {
  const loadingText = useObservable(lacksQuorum) ? 'Waiting for a quorum…' : 'Loading…';
  return (
    <>
      {read.error && <Failure error={read.error} />}
      {read.value !== undefined && children(read.value)}
      {read.value === undefined && !read.error && (
        <p class="quiet loading" role="status">
          {loadingText}
        </p>
      )}
    </>
  );
}
