// Editing and deleting an item, with optimistic concurrency control: both are refused if it has changed since it was read.
// The dialog then shows the other version, and keeps what was typed.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Badge } from '../../components/Notice';
import { time } from '../../format';
import { isTransient } from '../../shell/api';
import { WholeContent, truncate } from './Content';
import { Editor } from './Editor';
import { HistoryButton } from './History';
import type { Item, Source } from './items';
import { checkedJson, inLayoutOf, isSameJson, prettyPrint } from './json';
import { toJson } from './notation';

export interface ActionProps {
  source: Source;
  item: Item;
  /** Called when a newer version of the item has been read. */
  onNewer: (item: Item) => void;
  onDeleted: (item: Item) => void;
}

export function Actions(props: ActionProps & { isDeleted: boolean }): JSX.Element {
  const container = useRef<HTMLDivElement>(null);
  const wasDeleted = useRef(props.isDeleted);
  useLayoutEffect(() => {
    // The focused button was removed, so move the focus to its container.
    if (props.isDeleted && !wasDeleted.current) container.current?.focus();
  }, [props.isDeleted]);
  const { content } = props.item;
  // A textarea drops carriage returns, which would change text that the user has not edited.
  const isEditable = content.kind === 'json' || (content.kind === 'text' && !content.text.includes('\r'));
  return (
    <div class="data-actions" ref={container} tabIndex={-1}>
      {props.isDeleted && <Badge>Deleted</Badge>}
      {!props.isDeleted && props.source.replace && isEditable && <Edit {...props} />}
      {!props.isDeleted && <Delete {...props} />}
      <HistoryButton target={props.source.historyTarget} itemKey={props.item.key} />
    </div>
  );
}

interface ConditionalWrite {
  /** The version that the user has seen, on which the write is conditional. */
  base: Item;
  /** The concurrently written version, set after a write was rejected because of it. */
  theirs: Item | undefined;
  setBase: (item: Item) => void;
  /** Whether the response to an earlier attempt was lost, so that it may have been applied. */
  isUnconfirmed: () => boolean;
  /** `isResult` recognises what the change leads to: an item, or `undefined` if it is gone. */
  send: (change: () => Promise<unknown> | undefined, isResult: (now?: Item) => boolean) => Promise<void>;
}

function useConditionalWrite({ source, item, onNewer }: ActionProps): ConditionalWrite {
  const [{ base, theirs }, setVersions] = useState<{ base: Item; theirs?: Item }>({ base: item });
  /** The revision on which an attempt was based whose response was lost. */
  const unconfirmed = useRef<bigint>(undefined);
  const isUnconfirmed = (): boolean => unconfirmed.current === base.revision;
  const conflict = (verb: string): ConnectError => {
    const message = isUnconfirmed()
      ? `This ${source.noun} was ${verb} meanwhile, perhaps by your earlier attempt, whose response was lost. This attempt changed nothing.`
      : `Somebody else ${verb} this ${source.noun} first, so your change was not made.`;
    return new ConnectError(message, Code.Aborted);
  };
  const readAfter = async (refusal: ConnectError): Promise<Item | undefined> => {
    try {
      return await source.read(base.key);
    } catch (thrown) {
      if (ConnectError.from(thrown).code === Code.NotFound) return undefined;
      throw refusal;
    }
  };
  const send: ConditionalWrite['send'] = async (change, isResult) => {
    try {
      await change();
    } catch (thrown) {
      const refusal = ConnectError.from(thrown);
      if (isTransient(refusal)) unconfirmed.current = base.revision;
      if (![Code.Aborted, Code.NotFound].includes(refusal.code)) throw refusal;
      const now = await readAfter(refusal);
      if (now?.revision === base.revision) throw refusal;
      if (isUnconfirmed() && isResult(now)) return;
      if (!now) throw conflict('deleted');
      setVersions({ base, theirs: now });
      onNewer(now);
      throw conflict('changed');
    }
  };
  return { base, theirs, isUnconfirmed, send, setBase: (seen) => setVersions({ base: seen }) };
}

function hasText(item: Item | undefined, text: string): boolean {
  if (item?.content.kind === 'json') return isSameJson(item.content.text, text);
  return item?.content.kind === 'text' && item.content.text === text;
}

/** Shows the conflicting version. `acceptLabel` labels the button that makes it the new base version. */
function TheirVersion({ write, acceptLabel }: { write: ConditionalWrite; acceptLabel: string }): JSX.Element | null {
  const { theirs, setBase } = write;
  if (!theirs) return null;
  const accept = (event: Event): void => {
    (event.target as Element).closest('dialog')?.focus();
    setBase(theirs);
  };
  return (
    <section class="data-version" aria-label="Their version">
      <h3>Their version, of {time(theirs.updatedAtMs)}</h3>
      <WholeContent content={theirs.content} />
      <div>
        <button type="button" onClick={accept}>
          {acceptLabel}
        </button>
      </div>
    </section>
  );
}

function Edit(props: ActionProps): JSX.Element {
  const { source, item, onNewer } = props;
  const write = useConditionalWrite(props);
  const { base } = write;
  const draft = useRef<{ revision: bigint; text: string }>(undefined);
  const stored = 'text' in base.content ? base.content.text : '';
  const isJson = base.content.kind === 'json';
  // Multi-line JSON is edited as it is stored. Other JSON is indented for the editor only.
  const isReindented = isJson && (!stored.trim().includes('\n') || stored.includes('\r'));
  const save = async (): Promise<void> => {
    if (draft.current?.revision !== base.revision) return;
    const typed = draft.current.text;
    let text = typed;
    if (isJson) text = source.noun === 'document' && text.trim() ? await toJson('document', text) : checkedJson(text);
    const isConverted = text !== typed;
    if (isReindented || isConverted) text = inLayoutOf(stored, text, isConverted);
    if (text === stored && !write.isUnconfirmed()) return;
    await write.send(
      () => source.replace?.(base, text),
      (now) => hasText(now, text),
    );
    // The write succeeded. If it cannot be read back, the row stays stale until the next refresh.
    await source.read(base.key).then(onNewer, () => undefined);
  };
  const open = (): void => {
    draft.current = undefined;
    write.setBase(item);
  };
  return (
    <ChangeButton
      label="Edit"
      title={`Edit the ${source.noun} ${truncate(item.key)}`}
      verb="Save"
      onOpen={open}
      send={save}
    >
      <Editor
        key={String(base.revision)}
        initialText={() => (isReindented ? prettyPrint(stored) : stored)}
        isJson={isJson}
        onInput={(text) => (draft.current = { revision: base.revision, text })}
      />
      <p class="quiet">It is saved only if nobody else has changed it meanwhile.</p>
      <TheirVersion write={write} acceptLabel="Drop my edit, and edit their version" />
    </ChangeButton>
  );
}

function Delete(props: ActionProps): JSX.Element {
  const { source, item, onDeleted } = props;
  const write = useConditionalWrite(props);
  return (
    <ChangeButton
      label="Delete"
      title={`Delete the ${source.noun} ${truncate(item.key)}?`}
      isDangerous
      onOpen={() => write.setBase(item)}
      send={() =>
        write.send(
          () => source.remove(write.base),
          (now) => !now,
        )
      }
      onDone={() => onDeleted(write.base)}
    >
      <div class="data-version">
        <WholeContent content={write.base.content} />
      </div>
      <p class="quiet">It is deleted only if nobody else has changed it meanwhile. {source.deleteNote}</p>
      <TheirVersion write={write} acceptLabel="Go on with their version" />
    </ChangeButton>
  );
}
