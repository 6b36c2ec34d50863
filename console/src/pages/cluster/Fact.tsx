// A labelled value, for use inside a `dl`.

import type { ComponentChildren, JSX } from 'preact';

export function Fact({ name, children }: { name: ComponentChildren; children: ComponentChildren }): JSX.Element {
  return (
    <div class="fact">
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}
