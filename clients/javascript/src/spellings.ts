// Keeps the stored text of what a program has read and writes back unchanged.
//
// JavaScript has no type for a long decimal, for `1.0` as opposed to `1`, for a time with an offset, or for Python's
// `Decimal`, `date` and `UUID`. Written anew, they would change for other languages. So once such a value was read
// from a namespace or a collection, a write to it first reads what it replaces. Other programs pay nothing.

import { dateJson, isDate } from './dates.js';
import type { TypedField } from './generated/meshstore/v1/broker_pb.js';
import { hasMembers } from './input.js';
import { numberJson, parseLiterals } from './numbers.js';

const PYTHON_MARK = String.raw`\u002d`;
/** Matches a number with a fraction or an exponent. */
const FRACTION = /(?<=^|[:,[\s])-?\d+[.eE][\d.eE+-]*(?=$|[,}\]\s])/g;

/** Whether a stored text may have a value that this package would write differently. */
export function hasForeignSpelling(stored: string, typedFields: readonly TypedField[] = []): boolean {
  if (stored.includes(PYTHON_MARK) || typedFields.some(({ type }) => type === 'datetime')) return true;
  return stored.match(FRACTION)?.some((literal) => numberJson(Number(literal)) !== literal) ?? false;
}

/**
 * Gives the unchanged values of `replacement` the text that they have in `stored`. `read` is `stored` as the program gets
 * it. Values are matched by their path and in order, but regardless of their position in arrays.
 */
export function keepSpellings(replacement: string, stored: string, read: unknown): string {
  const spellings = new Map<string, string[]>();

  function collect(value: unknown, literals: unknown, path: string): void {
    if (typeof literals === 'string') {
      const key = path + scalarJson(value);
      const known = spellings.get(key);
      if (known) known.push(literals);
      else spellings.set(key, [literals]);
    } else if (hasMembers(value) && hasMembers(literals)) {
      for (const name of Object.keys(literals)) {
        collect(value[name], literals[name], Array.isArray(literals) ? path : path + JSON.stringify(name));
      }
    }
  }

  function write(literals: unknown, path: string): string {
    if (typeof literals === 'string') return spellings.get(path + literals)?.shift() ?? literals;
    if (Array.isArray(literals)) return `[${literals.map((item) => write(item, path)).join(',')}]`;
    if (!hasMembers(literals)) return JSON.stringify(literals);
    const members = Object.entries(literals).map(([name, member]) => {
      const quoted = JSON.stringify(name);
      return `${quoted}:${write(member, path + quoted)}`;
    });
    return `{${members.join(',')}}`;
  }

  collect(read, parseLiterals(stored), '');
  return write(parseLiterals(replacement), '');
}

function scalarJson(value: unknown): string {
  if (typeof value === 'number' || typeof value === 'bigint') return numberJson(value);
  return isDate(value) ? dateJson(value) : JSON.stringify(value);
}
