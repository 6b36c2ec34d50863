// Operations on JSON text. `JSON.parse` would round numbers and lose their formatting, so stored text is never rebuilt
// from its parsed form.

import { invalid } from '../../../errors.js';
import { compareTexts } from '../records/layout.js';

const MAX_DEPTH = 64;
/** Strings and punctuation. */
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g;

/** Validates a JSON text, and returns its value. */
export function parseJson(field: string, json: string): unknown {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch {
    throw invalid(field, 'must be one JSON value');
  }
  let depth = 0;
  for (const [token] of json.matchAll(TOKENS)) {
    depth += nesting(token);
    if (depth > MAX_DEPTH) throw invalid(field, `must not be nested deeper than ${MAX_DEPTH} levels`);
  }
  return value;
}

/** Merges two valid JSON objects, with members ordered by name. If a name occurs twice, the later member wins. */
export function mergeObjects(earlier: string, later: string): string {
  const members = [...new Map([...membersOf(earlier), ...membersOf(later)])];
  const sorted = members.toSorted(([left], [right]) => compareTexts(left, right));
  return `{${sorted.map(([name, value]) => `${JSON.stringify(name)}:${value}`).join(',')}}`;
}

function membersOf(json: string): Map<string, string> {
  const members = new Map<string, string>();
  let depth = 0;
  let name: string | undefined;
  let valueStart = 0;
  for (const { 0: token, index } of json.matchAll(TOKENS)) {
    if (depth === 1) {
      if (token.startsWith('"')) name ??= JSON.parse(token) as string;
      if (token === ':') valueStart = index + 1;
      if ((token === ',' || token === '}') && name !== undefined) {
        members.set(name, json.slice(valueStart, index).trim());
        name = undefined;
      }
    }
    depth += nesting(token);
  }
  return members;
}

function nesting(token: string): number {
  return Number(token === '{' || token === '[') - Number(token === '}' || token === ']');
}
