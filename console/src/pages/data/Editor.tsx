// The value editor. The editor library's key bindings are not installed, so Tab moves the focus as usual.

import 'prism-code-editor/layout.css';
import 'prism-code-editor/prism/languages/json';

import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { createEditor } from 'prism-code-editor';

import { MAX_HIGHLIGHTED_LENGTH } from './Content';

interface EditorProps {
  /** Returns the initial text. It is called when the editor mounts, so closed dialogs cost nothing. */
  initialText: () => string;
  isJson: boolean;
  onInput: (text: string) => void;
}

export function Editor({ initialText, isJson, onInput }: EditorProps): JSX.Element {
  const [text] = useState(initialText);
  const container = useRef<HTMLDivElement>(null);
  const isEdited = useRef(false);
  const [isAsking, setAsking] = useState(false);
  const update = (edited: string): void => {
    isEdited.current = edited !== text;
    setAsking(false);
    onInput(edited);
  };
  useLayoutEffect(() => {
    const dialog = container.current?.closest('dialog');
    // Browsers do not always let a page refuse the dialog's `cancel` event, so the key is intercepted instead.
    const guard = (event: KeyboardEvent): void => {
      if (event.key !== 'Escape' || event.isComposing || !isEdited.current) return;
      event.preventDefault();
      setAsking(true);
    };
    dialog?.addEventListener('keydown', guard);
    return () => dialog?.removeEventListener('keydown', guard);
  }, []);
  return (
    <div class="stack" ref={container}>
      {isJson && text.length <= MAX_HIGHLIGHTED_LENGTH ? (
        <JsonEditor text={text} onInput={update} />
      ) : (
        <textarea
          class="data-editor"
          aria-label="Content"
          rows={12}
          spellcheck={false}
          defaultValue={text}
          onInput={(event) => update(event.currentTarget.value)}
        />
      )}
      {isAsking && (
        <div class="row" role="alert">
          Discard what you have typed?
          <button type="button" class="dangerous" onClick={() => container.current?.closest('dialog')?.close()}>
            Discard
          </button>
        </div>
      )}
    </div>
  );
}

function JsonEditor({ text, onInput }: { text: string; onInput: EditorProps['onInput'] }): JSX.Element {
  const container = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const editor = createEditor(container.current, { language: 'json', value: text, wordWrap: true });
    editor.textarea.setAttribute('aria-label', 'Content');
    editor.on('update', onInput);
    return () => editor.remove();
  }, []);
  return <div class="data-editor" ref={container} />;
}
