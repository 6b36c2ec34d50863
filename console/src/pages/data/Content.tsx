// Renders stored content: truncated for a table cell, or in full with JSON syntax highlighting.

import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';

import { bytes, count } from '../../format';
import type { Content } from './items';
import { jsonError, prettyPrint, tokenize, typeOf, unquote } from './json';

const CELL_LENGTH = 120;
const FOLDED_LENGTH = 2_000;
/** Longer JSON is not highlighted, because one element per token would make the page slow. */
export const MAX_HIGHLIGHTED_LENGTH = 50_000;

export function truncate(text: string): string {
  return text.length > CELL_LENGTH ? `${text.slice(0, CELL_LENGTH).toWellFormed()}…` : text;
}

/** A JSON value on one line. A string is quoted only if it could be mistaken for something else, like `"12"`. */
export function Brief({ json }: { json: string }): JSX.Element {
  const type = typeOf(json);
  if (type !== 'string') return <code class={`data-${type}`}>{truncate(json)}</code>;
  const text = truncate(unquote(json));
  return <>{text && text === text.trim() && jsonError(text) ? text : `"${text}"`}</>;
}

function hex(data: Uint8Array, maxBytes: number): string {
  const shown = Array.from(data.subarray(0, maxBytes), (byte) => byte.toString(16).padStart(2, '0'));
  return shown.join(' ') + (data.length > maxBytes ? ' …' : '');
}

export function BriefContent({ content }: { content: Content }): JSX.Element {
  if (content.kind === 'large') return <span class="quiet">{bytes(content.size)}, too large to show</span>;
  if (content.kind === 'bytes') {
    return (
      <span class="quiet">
        {bytes(content.data.length)}: <code>{hex(content.data, 12)}</code>
      </span>
    );
  }
  return content.kind === 'json' ? <Brief json={content.text.trim()} /> : <>{truncate(content.text)}</>;
}

function highlight(json: string): (JSX.Element | string)[] {
  const all = tokenize(json);
  return all.flatMap(({ text, at }, index) => {
    const next = all[index + 1];
    const gap = json.slice(at + text.length, next?.at);
    if (/^[[\]{}:,]$/.test(text)) return text + gap;
    return [
      <span key={at} class={next?.text === ':' ? 'data-name' : `data-${typeOf(text)}`}>
        {text}
      </span>,
      gap,
    ];
  });
}

/** Shows content in full. Long content is collapsed initially. */
export function WholeContent({ content }: { content: Content }): JSX.Element {
  const [isUnfolded, setUnfolded] = useState(false);
  const whole = useMemo(() => {
    if (content.kind === 'bytes') return hex(content.data, Infinity);
    if (content.kind === 'large') return `${bytes(content.size)}, too large to show. Fetch it with: ${content.command}`;
    return content.kind === 'json' ? prettyPrint(content.text) : content.text;
  }, [content]);
  const shown = isUnfolded ? whole : whole.slice(0, FOLDED_LENGTH);
  return (
    <>
      <pre>{content.kind === 'json' && shown.length <= MAX_HIGHLIGHTED_LENGTH ? highlight(shown) : shown}</pre>
      {whole.length > FOLDED_LENGTH && (
        <div>
          <button type="button" aria-expanded={isUnfolded} onClick={() => setUnfolded(!isUnfolded)}>
            {isUnfolded ? 'Show less' : `Show all ${count(whole.length)} characters`}
          </button>
        </div>
      )}
    </>
  );
}
