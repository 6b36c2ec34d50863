// A form whose fields are the query parameters of the URL, so that a filtered view can be shared as a link.

import type { ComponentChildren, JSX } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

import { hrefOf, navigate, type Route } from '../shell/route';

interface FiltersProps {
  route: Route;
  /** The text of the button. */
  verb: string;
  /** Called if the form is submitted unchanged. */
  onRepeat?: () => void;
  children: ComponentChildren;
}

export function FilterForm({ route, verb, onRepeat, children }: FiltersProps): JSX.Element {
  const form = useRef<HTMLFormElement>(null);
  const path = [route.page, ...route.path];
  useLayoutEffect(() => {
    for (const field of form.current?.querySelectorAll<HTMLInputElement>('[name]') ?? []) {
      field.value = route.query.get(field.name) ?? '';
    }
  }, [String(route.query)]);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = [...new FormData(event.target as HTMLFormElement)];
    const href = hrefOf(path, Object.fromEntries(fields.map(([name, value]) => [name, String(value).trim()])));
    if (href === location.hash) onRepeat?.();
    else navigate(href);
  };
  return (
    <form ref={form} class="row" onSubmit={submit}>
      {children}
      <button class="primary">{verb}</button>
      {route.query.size > 0 && (
        <button type="button" onClick={() => navigate(hrefOf(path))}>
          Clear
        </button>
      )}
    </form>
  );
}
