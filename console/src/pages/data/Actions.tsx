// Editing and deleting an item. Both are refused if somebody else has changed it since it was read; the dialog then shows
// the other version, and keeps what was typed.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { Change } from '../../parts/Change';
import { time } from '../../parts/format';
import { Badge } from '../../parts/Notice';
import { WholeContent, shortened } from './Content';
import { Editor } from './Editor';
import type { Item, Source } from './items';
import { inLayoutOf, indented, mistake } from './json';

export interface ActionProps {
  source: Source;
  item: Item;
  /** A newer version of the item was read. */
  onNewer: (item: Item) => void;
  onDeleted: (item: Item) => void;
}

export function Actions(props: ActionProps & { isDeleted: boolean }): JSX.Element {
  const place = useRef<HTMLDivElement>(null);
  const wasDeleted = useRef(props.isDeleted);
  useLayoutEffect(() => {
    // The button that had the focus is gone.
    if (props.isDeleted && !wasDeleted.current) place.current?.focus();
  }, [props.isDeleted]);
  const { content } = props.item;
  // A field of a browser drops carriage returns, which would change text that nobody has touched.
  const isEditable = content.kind === 'json' || (content.kind === 'text' && !content.text.includes('\r'));
  return (
    <div class="data-actions" ref={place} tabIndex={-1}>
      {props.isDeleted && <Badge>Deleted</Badge>}
      {!props.isDeleted && props.source.replace && isEditable && <Edit {...props} />}
      {!props.isDeleted && <Delete {...props} />}
    </div>
  );
}

interface Condition {
  /** The version that the user has seen, on which the change depends. */
  base: Item;
  /** The version of somebody else, after a change was refused because of it. */
  theirs: Item | undefined;
  begin: (item: Item) => void;
  send: (change: () => Promise<unknown> | undefined) => Promise<void>;
}

function useCondition({ source, item, onNewer }: ActionProps): Condition {
  const [{ base, theirs }, setVersions] = useState<{ base: Item; theirs?: Item }>({ base: item });
  const explain = async (refusal: ConnectError): Promise<ConnectError> => {
    if (![Code.Aborted, Code.NotFound].includes(refusal.code)) return refusal;
    const now = await source.read(base.key).catch((thrown: unknown) => ConnectError.from(thrown));
    const lost = (verb: string): ConnectError =>
      new ConnectError(`Somebody else ${verb} this ${source.noun} first, so your change was not made.`, Code.Aborted);
    if (now instanceof ConnectError) return now.code === Code.NotFound ? lost('deleted') : refusal;
    if (now.revision === base.revision) return refusal;
    setVersions({ base, theirs: now });
    onNewer(now);
    return lost('changed');
  };
  const send: Condition['send'] = async (change) => {
    try {
      await change();
    } catch (thrown) {
      throw await explain(ConnectError.from(thrown));
    }
  };
  return { base, theirs, send, begin: (seen) => setVersions({ base: seen }) };
}

/** `choice` is the text of the button with which the user accepts that version as the one to change. */
function Theirs({ condition, choice }: { condition: Condition; choice: string }): JSX.Element | null {
  const { theirs, begin } = condition;
  if (!theirs) return null;
  const accept = (event: Event): void => {
    (event.target as Element).closest('dialog')?.focus();
    begin(theirs);
  };
  return (
    <section class="data-version" aria-label="Their version">
      <h3>Their version, of {time(theirs.updatedAtMs)}</h3>
      <WholeContent content={theirs.content} />
      <div>
        <button type="button" onClick={accept}>
          {choice}
        </button>
      </div>
    </section>
  );
}

function Edit(props: ActionProps): JSX.Element {
  const { source, item, onNewer } = props;
  const condition = useCondition(props);
  const { base } = condition;
  const typed = useRef<{ revision: bigint; text: string }>(undefined);
  const [stored, isJson] = ['text' in base.content ? base.content.text : '', base.content.kind === 'json'];
  // JSON that has lines of its own is edited as it is. Other JSON gets lines for the editor only.
  const isLaidOut = isJson && (!stored.trim().includes('\n') || stored.includes('\r'));
  const save = async (): Promise<void> => {
    if (typed.current?.revision !== base.revision) return;
    const wrong = isJson && mistake(typed.current.text);
    if (wrong) throw new ConnectError(`This is not JSON: ${wrong}`, Code.InvalidArgument);
    const text = isLaidOut ? inLayoutOf(stored, typed.current.text) : typed.current.text;
    if (text === stored) return;
    await condition.send(() => source.replace?.(base, text));
    // The change is made. If it cannot be read back, the row stays as it was until the next refresh.
    await source.read(base.key).then(onNewer, () => undefined);
  };
  const open = (): void => {
    typed.current = undefined;
    condition.begin(item);
  };
  return (
    <Change label="Edit" title={`Edit the ${source.noun} ${shortened(item.key)}`} verb="Save" onOpen={open} send={save}>
      <Editor
        key={String(base.revision)}
        begin={() => (isLaidOut ? indented(stored) : stored)}
        isJson={isJson}
        onInput={(text) => (typed.current = { revision: base.revision, text })}
      />
      <p class="quiet">It is saved only if nobody else has changed it meanwhile. {source.editNote}</p>
      <Theirs condition={condition} choice="Drop my edit, and edit their version" />
    </Change>
  );
}

function Delete(props: ActionProps): JSX.Element {
  const { source, item, onDeleted } = props;
  const condition = useCondition(props);
  return (
    <Change
      label="Delete"
      title={`Delete the ${source.noun} ${shortened(item.key)}?`}
      isDangerous
      onOpen={() => condition.begin(item)}
      send={() => condition.send(() => source.remove(condition.base))}
      onDone={() => onDeleted(condition.base)}
    >
      <div class="data-version">
        <WholeContent content={condition.base.content} />
      </div>
      <p class="quiet">It is deleted only if nobody else has changed it meanwhile. {source.deleteNote}</p>
      <Theirs condition={condition} choice="Go on with their version" />
    </Change>
  );
}
