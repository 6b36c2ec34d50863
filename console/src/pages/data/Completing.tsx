// A field that offers what may be typed next: arrows choose, Enter takes, Escape closes, and Tab always leaves.
// The completion of prism-code-editor cannot serve here: it writes `style` attributes, which the page's policy forbids.

import type { JSX } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { Completion, Option } from './complete';

interface CompletingProps {
  label: string;
  name: string;
  /** The field shows this whenever it changes. */
  value: string;
  placeholder: string;
  complete: (text: string, caret: number) => Completion;
}

export function Completing({ label, name, value, placeholder, complete }: CompletingProps): JSX.Element {
  const [id, input] = [useId(), useRef<HTMLInputElement>(null)];
  const [offer, setOffer] = useState<Completion & { active?: number }>();
  const { options = [], active } = offer ?? {};
  useLayoutEffect(() => {
    if (input.current) input.current.value = value;
  }, [value]);
  const show = (): void => setOffer(complete(input.current?.value ?? '', input.current?.selectionStart ?? 0));
  const take = ({ typed: [before, behind] }: Option): void => {
    if (!offer) return;
    input.current?.setRangeText(before + behind, offer.from, offer.to);
    input.current?.setSelectionRange(offer.from + before.length, offer.from + before.length);
    show();
  };
  const press = (event: KeyboardEvent): void => {
    if (event.isComposing) return;
    const chosen = options[active ?? -1];
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      const next = event.key === 'ArrowDown' ? (active ?? -1) + 1 : (active ?? 0) + options.length - 1;
      if (offer && options.length > 0) setOffer({ ...offer, active: next % options.length });
      else show();
      event.preventDefault();
    } else if (event.key === 'Enter' && chosen) {
      take(chosen);
      event.preventDefault();
    } else if (['Enter', 'Escape', 'ArrowLeft', 'ArrowRight', 'Home', 'End'].includes(event.key)) {
      setOffer(undefined);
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
          onKeyDown={press}
          onBlur={() => setOffer(undefined)}
        />
      </label>
      <Options id={id} options={options} active={active} take={take} />
    </div>
  );
}

function Options(props: {
  id: string;
  options: Option[];
  active?: number;
  take: (option: Option) => void;
}): JSX.Element {
  const { id, options, active, take } = props;
  useLayoutEffect(() => {
    document.getElementById(`${id}-${active}`)?.scrollIntoView({ block: 'nearest' });
  }, [active]);
  // The field keeps the focus while the mouse chooses.
  const keepFocus = (event: Event): void => event.preventDefault();
  return (
    <ul id={id} role="listbox" aria-label="Completions" tabIndex={-1} hidden={!options[0]} onMouseDown={keepFocus}>
      {options.map((option, index) => (
        <li
          key={index}
          id={`${id}-${index}`}
          role="option"
          aria-selected={index === active}
          onClick={() => take(option)}
        >
          <code>{option.label}</code> <span class="quiet">{option.detail}</span>
        </li>
      ))}
    </ul>
  );
}
