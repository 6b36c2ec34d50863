// Operations on stored JSON text. Parsing and re-serialising it would change numbers, escapes and member order, so
// everything here works on tokens.

import { diffArrays } from 'diff';

import { refuse } from './refuse';

export interface Token {
  text: string;
  /** The token's offset in the text. */
  at: number;
}

export type JsonType = 'string' | 'number' | 'boolean' | 'null' | 'object' | 'list';

/** Strings in either quotes, regular expressions, punctuation, and other words. */
const TOKEN =
  /"[^"\\]*(?:\\.[^"\\]*)*"?|'(?:\\.|[^'\\])*'?|\/(?:\\.|\[(?:\\.|[^\]\\])*\]|[^/[\\])*\/?|[[\]{}:,]|[^\s"'[\]{}:,]+/g;
const MAX_INDENTS = 32;
/** With more changed tokens than this, the layout is not preserved: the diff would take seconds. */
const MAX_EDITS = 2_000;

/** Also accepts text that is not valid JSON, such as a partly typed filter in mongosh syntax. */
export function tokenize(json: string): Token[] {
  return Array.from(json.matchAll(TOKEN), (match) => ({ text: match[0], at: match.index }));
}

export const isOpening = (token?: string): boolean => token === '{' || token === '[';
export const isClosing = (token?: string): boolean => token === '}' || token === ']';

export function typeOf(json: string): JsonType {
  const types: Record<string, JsonType> = { '"': 'string', '{': 'object', '[': 'list', t: 'boolean', f: 'boolean' };
  const first = json.trimStart().charAt(0);
  return first === 'n' ? 'null' : (types[first] ?? 'number');
}

/** Why the text is not JSON; `undefined` if it is. */
export function jsonError(text: string): string | undefined {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return (error as Error).message;
  }
}

/** Returns the text if it is JSON. Throws `InvalidArgument`. */
export function checkedJson(text: string): string {
  const syntaxError = jsonError(text);
  return syntaxError ? refuse(`This is not JSON: ${syntaxError}`) : text;
}

/** A string without its quotes and escapes; everything else as it is written. */
export function unquote(json: string): string {
  return typeOf(json) === 'string' ? (JSON.parse(json) as string) : json;
}

/** The members of an object, or the elements of a list by position, each as it is written. Other values have none. */
export function members(json: string): Map<string, string> {
  const found = new Map<string, string>();
  let depth = 0;
  let from = 0;
  let name: string | undefined;
  for (const { text, at } of tokenize(json)) {
    if (depth === 1 && text === ':') {
      name = unquote(json.slice(from, at));
      from = at + 1;
    } else if (depth === 1 && (text === ',' || isClosing(text))) {
      const value = json.slice(from, at).trim();
      if (value) found.set(name ?? String(found.size), value);
      from = at + 1;
    }
    if (isOpening(text)) {
      if (depth === 0) from = at + 1;
      depth += 1;
    }
    if (isClosing(text)) depth -= 1;
  }
  return found;
}

export function objectOf(parts: Iterable<[string, string]>): string {
  return `{${Array.from(parts, ([name, json]) => `${JSON.stringify(name)}:${json}`).join(',')}}`;
}

/** Escapes a member name for use as a segment of a dot-separated path. */
export function pathPart(name: string): string {
  return name.replace(/[.\\]/g, '\\$&');
}

/** Pretty-prints, with a line for each member. */
export function prettyPrint(json: string): string {
  let depth = 0;
  const all = tokenize(json);
  const line = (): string => `\n${'  '.repeat(Math.min(depth, MAX_INDENTS))}`;
  const parts = all.map(({ text }, index) => {
    if (isOpening(text)) depth += 1;
    if (isClosing(text)) depth -= 1;
    if (isOpening(text)) return isClosing(all[index + 1]?.text) ? text : text + line();
    if (isClosing(text)) return isOpening(all[index - 1]?.text) ? text : line() + text;
    if (text === ',') return text + line();
    return text === ':' ? ': ' : text;
  });
  return parts.join('');
}

/** A token without the spelling of its escapes. */
function normalized(token: string): string {
  return token.startsWith('"') && token.includes('\\') ? JSON.stringify(JSON.parse(token)) : token;
}

/** Whether two JSON texts differ at most in whitespace and escapes. */
export function isSameJson(one: string, other: string): boolean {
  const compact = (json: string): string => tokenize(json).reduce((all, { text }) => all + normalized(text), '');
  return compact(one) === compact(other);
}

/**
 * Formats `edited` like `stored`: each unchanged token keeps the whitespace before it. If `edited` was converted from
 * another notation, which respells strings, they get their stored escapes back, too.
 */
export function inLayoutOf(stored: string, edited: string, isConverted = false): string {
  const old = tokenize(stored);
  const wanted = tokenize(edited).map(({ text }) => (isConverted ? normalized(text) : text));
  const before = old.map(({ text }) => (isConverted ? normalized(text) : text));
  const steps = diffArrays(before, wanted, { maxEditLength: MAX_EDITS });
  if (!steps) return wanted.join('');
  const gap = (index: number): string => {
    const last = old[index - 1];
    return stored.slice(last ? last.at + last.text.length : 0, old[index]?.at);
  };
  let result = '';
  let next = 0;
  let removedGap = '';
  for (const { value, added, removed } of steps) {
    if (added) result += removedGap + value.join('');
    else if (!removed) result += value.map((_, index) => gap(next + index) + old[next + index]?.text).join('');
    removedGap = removed ? gap(next) : '';
    if (!added) next += value.length;
  }
  return result + gap(old.length);
}
