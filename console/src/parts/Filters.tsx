// A form whose fields are the query of the address, so that what it selects can be shared as a link.

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

import { go, link, type Route } from '../shell/route';

interface FiltersProps {
  place: Route;
  /** The text of the button. */
  verb: string;
  /** Called if the form is sent unchanged. */
  onRepeat?: () => void;
  children: ComponentChildren;
}

export function Filters({ place, verb, onRepeat, children }: FiltersProps): JSX.Element {
  const form = useRef<HTMLFormElement>(null);
  const path = [place.page, ...place.path];
  useLayoutEffect(() => {
    for (const field of form.current?.querySelectorAll<HTMLInputElement>('[name]') ?? []) {
      field.value = place.query.get(field.name) ?? '';
    }
  }, [String(place.query)]);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = [...new FormData(event.target as HTMLFormElement)];
    const href = link(path, Object.fromEntries(fields.map(([name, value]) => [name, String(value).trim()])));
    if (href === location.hash) onRepeat?.();
    else go(href);
  };
  return (
    <form ref={form} class="row" onSubmit={submit}>
      {children}
      <button class="primary">{verb}</button>
      {place.query.size > 0 && (
        <button type="button" onClick={() => go(link(path))}>
          Clear
        </button>
      )}
    </form>
  );
}
