// Messages and labels with a tone. Each tone has a sign of its own, so that colour is never the only one.

import type { ComponentChildren, JSX } from 'preact';

export type Tone = 'good' | 'warning' | 'bad' | 'plain';

const SIGNS: Record<Tone, string> = { good: '✓', warning: '▲', bad: '✕', plain: '' };

export function Badge({ tone = 'plain', children }: { tone?: Tone; children: ComponentChildren }): JSX.Element {
  return (
    <span class={`badge ${tone}`}>
      {SIGNS[tone] && <span aria-hidden="true">{SIGNS[tone]} </span>}
      {children}
    </span>
  );
}

interface NoticeProps {
  tone: Tone;
  title: string;
  /** The command that helps. */
  command?: string;
  children?: ComponentChildren;
}

export function Notice({ tone, title, command, children }: NoticeProps): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <strong>
        {SIGNS[tone] && <span aria-hidden="true">{SIGNS[tone]} </span>}
        {title}
      </strong>
      {children && <div>{children}</div>}
      {command && <code class="command">{command}</code>}
    </div>
  );
}

/** In place of a list without items. `command` makes the first one. */
export function Empty({ command, children }: { command?: string; children: ComponentChildren }): JSX.Element {
  return (
    <div class="empty">
      <p>{children}</p>
      {command && <code class="command">{command}</code>}
    </div>
  );
}
