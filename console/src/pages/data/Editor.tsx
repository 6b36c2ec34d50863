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
  if (isJson && text.length <= MAX_HIGHLIGHTED_LENGTH) return <JsonEditor text={text} onInput={onInput} />;
  return (
    <textarea
      class="data-editor"
      aria-label="Content"
      rows={12}
      spellcheck={false}
      defaultValue={text}
      onInput={(event) => onInput(event.currentTarget.value)}
    />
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
