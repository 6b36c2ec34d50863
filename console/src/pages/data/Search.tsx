// Search fields that filter a list. Their values are query parameters of the URL.

import type { JSX } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

import { currentRoute, hrefWithQuery, navigate } from '../../shell/route';

/** `fields` maps query parameter names to labels. */
export function Search({ fields }: { fields: Record<string, string> }): JSX.Element {
  const form = useRef<HTMLFormElement>(null);
  const { query } = currentRoute.value;
  const inputs = (): HTMLInputElement[] => [...(form.current?.querySelectorAll('input') ?? [])];
  useLayoutEffect(() => {
    for (const input of inputs()) input.value = query.get(input.name) ?? '';
  }, [query]);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    navigate(hrefWithQuery(Object.fromEntries(inputs().map(({ name, value }) => [name, value]))));
  };
  return (
    <form ref={form} class="row" role="search" onSubmit={submit}>
      {Object.entries(fields).map(([name, label]) => (
        <label key={name}>
          {label}
          <input name={name} type="search" autocomplete="off" autocapitalize="off" spellcheck={false} />
        </label>
      ))}
      <button class="primary">Find</button>
    </form>
  );
}
