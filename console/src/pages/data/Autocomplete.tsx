// An input with autocompletion: arrow keys select, Enter accepts, Escape closes, and Tab always leaves the field.
// prism-code-editor's completion cannot be used: it writes `style` attributes, which the page's Content Security Policy
// forbids.

import type { JSX } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { Completion, Option } from './completion';

interface AutocompleteProps {
  label: string;
  name: string;
  /** The field is reset to this value whenever it changes. */
  value: string;
  placeholder: string;
  complete: (text: string, caret: number) => Completion;
}

export function Autocomplete({ label, name, value, placeholder, complete }: AutocompleteProps): JSX.Element {
  const id = useId();
  const input = useRef<HTMLInputElement>(null);
  const [completion, setCompletion] = useState<Completion & { active?: number }>();
  const { options = [], active } = completion ?? {};
  useLayoutEffect(() => {
    if (input.current) input.current.value = value;
  }, [value]);
  const show = (): void => setCompletion(complete(input.current?.value ?? '', input.current?.selectionStart ?? 0));
  const accept = ({ typed: [before, behind] }: Option): void => {
    if (!completion) return;
    input.current?.setRangeText(before + behind, completion.from, completion.to);
    input.current?.setSelectionRange(completion.from + before.length, completion.from + before.length);
    show();
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.isComposing) return;
    const activeOption = options[active ?? -1];
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      const next = event.key === 'ArrowDown' ? (active ?? -1) + 1 : (active ?? 0) + options.length - 1;
      if (completion && options.length > 0) setCompletion({ ...completion, active: next % options.length });
      else show();
      event.preventDefault();
    } else if (event.key === 'Enter' && activeOption) {
      accept(activeOption);
      event.preventDefault();
    } else if (['Enter', 'Escape', 'ArrowLeft', 'ArrowRight', 'Home', 'End'].includes(event.key)) {
      setCompletion(undefined);
    }
  };
  return (
    <div class={`data-completing data-${name}`}>
      <label>
        {label}
        <input
          ref={input}
          name={name}
          placeholder={placeholder}
          role="combobox"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          aria-autocomplete="list"
          aria-expanded={options.length > 0}
          aria-controls={id}
          aria-activedescendant={active === undefined ? undefined : `${id}-${active}`}
          onInput={show}
          onClick={show}
          onKeyDown={onKeyDown}
          onBlur={() => setCompletion(undefined)}
        />
      </label>
      <Options id={id} options={options} active={active} accept={accept} />
    </div>
  );
}

function Options(props: {
  id: string;
  options: Option[];
  active?: number;
  accept: (option: Option) => void;
}): JSX.Element {
  const { id, options, active, accept } = props;
  useLayoutEffect(() => {
    document.getElementById(`${id}-${active}`)?.scrollIntoView({ block: 'nearest' });
  }, [active]);
  // Keep the focus in the field when an option is clicked.
  const keepFocus = (event: Event): void => event.preventDefault();
  return (
    <ul id={id} role="listbox" aria-label="Completions" tabIndex={-1} hidden={!options[0]} onMouseDown={keepFocus}>
      {options.map((option, index) => (
        <li
          key={index}
          id={`${id}-${index}`}
          role="option"
          aria-selected={index === active}
          onClick={() => accept(option)}
        >
          <code>{option.label}</code> <span class="quiet">{option.detail}</span>
        </li>
      ))}
    </ul>
  );
}
