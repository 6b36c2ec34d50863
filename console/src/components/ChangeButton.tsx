// The confirmation dialog through which every write goes. It sends the write once, without retries, and shows its error.

import { ConnectError } from '@connectrpc/connect';
import type { ComponentChildren, JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import { isTransient } from '../shell/api';
import { currentNode } from '../shell/nodes';
import { useObservable } from '../shell/observable';
import { Failure } from './Loaded';
import { Notice } from './Notice';

interface ChangeProps {
  /** The text of the button that opens the dialog. */
  label: string;
  /** The heading of the dialog. */
  title: string;
  /** The text of the submit button. Default: `label`. */
  verb?: string;
  isDangerous?: boolean;
  /** Sends the write. Receives the dialog's fields, and a signal that aborts when the dialog closes. */
  send: (fields: FormData, closed: AbortSignal) => Promise<unknown>;
  onOpen?: () => void;
  onDone?: () => void;
  children?: ComponentChildren;
}

/** A button and its dialog. A read-only console shows neither. */
export function ChangeButton(props: ChangeProps): JSX.Element | null {
  const [isOpen, setOpen] = useState(false);
  if (useObservable(currentNode)?.readOnly) return null;
  const open = (): void => {
    props.onOpen?.();
    setOpen(true);
  };
  return (
    <>
      <button type="button" class={props.isDangerous ? 'dangerous' : undefined} onClick={open}>
        {props.label}
      </button>
      {isOpen && <Dialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

function Dialog(props: ChangeProps & { onClose: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [isSending, setSending] = useState(false);
  const [error, setError] = useState<ConnectError>();
  const [lifetime] = useState(() => new AbortController());
  useEffect(() => {
    dialog.current?.showModal();
    return () => lifetime.abort();
  }, []);
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    if (isSending) return;
    setSending(true);
    setError(undefined);
    try {
      await props.send(new FormData(event.target as HTMLFormElement), lifetime.signal);
      dialog.current?.close();
      props.onDone?.();
    } catch (thrown) {
      setError(ConnectError.from(thrown));
    }
    setSending(false);
  };
  return (
    <dialog ref={dialog} aria-label={props.title} onClose={props.onClose}>
      <form onSubmit={submit}>
        <h2>{props.title}</h2>
        {props.children}
        {error && !isTransient(error) && <Failure error={error} />}
        {error && isTransient(error) && (
          <Notice tone="warning" title="The change may or may not have been applied">
            {error.rawMessage}. Look at the data before you try again.
          </Notice>
        )}
        <div class="row end">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button type="submit" class={props.isDangerous ? 'dangerous' : 'primary'} aria-disabled={isSending}>
            {props.verb ?? props.label}
          </button>
        </div>
      </form>
    </dialog>
  );
}
