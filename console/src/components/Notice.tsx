// Messages and labels with a tone. Each tone has its own symbol, so that colour is never the only cue.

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
  /** A CLI command that resolves or diagnoses the problem. */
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

/** The empty state of a list. `command` creates its first item. */
export function Empty({ command, children }: { command?: string; children: ComponentChildren }): JSX.Element {
  return (
    <div class="empty">
      <p>{children}</p>
      {command && <code class="command">{command}</code>}
    </div>
  );
}
