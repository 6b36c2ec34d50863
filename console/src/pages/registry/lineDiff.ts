// Renders two versions of a contract as YAML-like lines, and pairs the lines. Each line records its field, so that a
// field is only ever compared with itself, and so that the breaking changes that the node reports can be mapped to
// lines.

import { diffArrays } from 'diff';

import { fieldsOf, inline, isObject, schemasOf } from './document';
import type { FieldChange } from './items';

/** The node sends members in alphabetical order. For readability, `FIRST` are shown first and the bulky `LAST` last. */
const FIRST = ['name', 'table', 'column', 'property', 'username', 'role', 'id', 'version', 'status', 'logicalType'];
const LAST = ['items', 'map', 'properties', 'columns', 'schema', 'dataset'];
/** The diff takes quadratic time in the number of edits. Beyond this, all lines count as changed. */
const MAX_EDITS = 3_000;

/** The members that each kind of change affects. Other kinds concern the whole field. */
const MEMBERS = new Map([
  ['type', ['logicalType']],
  ['became', ['required', 'isNullable']],
  ['values', ['enum', 'quality']],
]);

export interface Line {
  number: number;
  text: string;
  /** The schema or field that the line belongs to; empty if there is none. */
  fieldPath: string;
  /** The path of member names from that schema or field to the line. */
  path: string[];
}

export interface Pair {
  before?: Line;
  after?: Line;
  differs: boolean;
}

function sortedMembers(value: Record<string, unknown>): [string, unknown][] {
  const rank = (name: string): number =>
    FIRST.includes(name) ? FIRST.indexOf(name) - FIRST.length : LAST.indexOf(name) + 1;
  return Object.entries(value).toSorted(([one], [other]) => rank(one) - rank(other));
}

/** A string is quoted only if it could be mistaken for something else. */
function scalar(value: unknown): string {
  const isPlain = typeof value === 'string' && /^\p{L}(.*\S)?$/u.test(value) && !/^(true|false|null)$/.test(value);
  return isPlain ? value : inline(value);
}

function isNested(value: unknown): boolean {
  return (isObject(value) || Array.isArray(value)) && Object.keys(value).length > 0;
}

export function linesOf(document: unknown): Line[] {
  const fields = schemasOf(document).flatMap((schema) => [schema, ...fieldsOf(schema)]);
  const fieldPaths = new Map(fields.map(({ value, fieldPath }) => [value, fieldPath]));
  const lines: Line[] = [];
  // `lead` is the prefix of the value's first line: its indentation, and the dash of a list item.
  const write = (value: unknown, lead: string, outer: { fieldPath: string; path: string[] }): void => {
    const own = fieldPaths.get(value);
    const { fieldPath, path } = own === undefined ? outer : { fieldPath: own, path: [] };
    const front = (index: number): string => (index === 0 ? lead : ' '.repeat(lead.length));
    if (!isNested(value)) {
      lines.push({ number: lines.length + 1, text: lead + scalar(value), fieldPath, path });
    } else if (Array.isArray(value)) {
      value.forEach((element, index) => write(element, `${front(index)}- `, { fieldPath, path }));
    } else if (isObject(value)) {
      sortedMembers(value).forEach(([name, inner], index) => {
        const at = { fieldPath, path: [...path, name] };
        const text = `${front(index)}${name}:${isNested(inner) ? '' : ` ${scalar(inner)}`}`;
        lines.push({ number: lines.length + 1, text, ...at });
        if (isNested(inner)) write(inner, ' '.repeat(lead.length + 2), at);
      });
    }
  };
  write(document, '', { fieldPath: '', path: [] });
  return lines;
}

/** Pairs changed lines of the same member. The others stand alone. */
function pairChangedLines(removed: Line[], added: Line[]): Pair[] {
  const memberOf = ({ fieldPath, path }: Line): string => JSON.stringify([fieldPath, path]);
  const members = added.map(memberOf);
  const pairs: Pair[] = [];
  let next = 0;
  const addUntil = (end: number): void => {
    for (; next < end; next += 1) pairs.push({ after: added[next], differs: true });
  };
  for (const before of removed) {
    const at = members.indexOf(memberOf(before), next);
    addUntil(at);
    pairs.push({ before, after: added[at], differs: true });
    next = Math.max(next, at + 1);
  }
  addUntil(added.length);
  return pairs;
}

export function pairLines(before: Line[], after: Line[]): Pair[] {
  const comparator = (one: Line, other: Line): boolean => one.text === other.text && one.fieldPath === other.fieldPath;
  const parts = diffArrays(before, after, { comparator, maxEditLength: MAX_EDITS });
  if (!parts) return pairChangedLines(before, after);
  const runs: Pair[][] = [];
  let removed: Line[] = [];
  let added: Line[] = [];
  let beforeIndex = 0;
  for (const part of parts) {
    if (part.added) added = part.value;
    else if (part.removed) removed = part.value;
    else {
      const same = part.value.map((line, index) => ({
        before: before[beforeIndex + index],
        after: line,
        differs: false,
      }));
      runs.push(pairChangedLines(removed, added), same);
      removed = [];
      added = [];
    }
    if (!part.added) beforeIndex += part.count;
  }
  return [...runs.flat(), ...pairChangedLines(removed, added)];
}

/** Whether a line is one of those that make up a change. */
export function belongsToChange(line: Line, { field, kind }: FieldChange): boolean {
  if (!field.startsWith(line.fieldPath) && !line.fieldPath.startsWith(field)) return false;
  const named = /^ \((\w+)\)$/.exec(field.slice(line.fieldPath.length))?.[1];
  if (named) return line.path.includes(named);
  const members = MEMBERS.get(kind.split('_')[0] ?? '');
  return line.fieldPath === field && (members ?? FIRST.slice(0, 3)).includes(line.path[0] ?? '');
}
