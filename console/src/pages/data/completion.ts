// Autocompletion of filters and sort orders: fields, operators, and values that were seen. It makes no calls.

import type { Item } from './items';
import { isClosing, isOpening, jsonError, members, pathPart, tokenize, typeOf, unquote, type Token } from './json';
import type { Dialect, Operator } from './querySyntax';

/** Fields keyed by path, each with sample values as JSON text. */
export type Fields = Map<string, { type: string; values: Set<string> }>;

export interface Option {
  label: string;
  detail: string;
  /** The text to insert before and after the caret. */
  typed: [string, string];
}

/** An option replaces the text between `from` and `to`. */
export interface Completion {
  from: number;
  to: number;
  options: Option[];
}

const LIMITS = { items: 50, fields: 500, depth: 4, elements: 5, values: 50, valueLength: 60, options: 40 };

function collectFields(fields: Fields, path: string, json: string, depth: number): void {
  if (depth > LIMITS.depth || (fields.size >= LIMITS.fields && !fields.has(path))) return;
  const type = typeOf(json);
  const known = fields.get(path) ?? { type, values: new Set() };
  if (known.type === 'null' || known.type === '') known.type = type;
  if (path) fields.set(path, known);
  if (type === 'object') {
    for (const [name, value] of members(json))
      collectFields(fields, (path && `${path}.`) + pathPart(name), value, depth + 1);
  } else if (type === 'list') {
    for (const value of [...members(json).values()].slice(0, LIMITS.elements))
      collectFields(fields, path, value, depth + 1);
  } else if (type !== 'number' && json.length <= LIMITS.valueLength && known.values.size < LIMITS.values) {
    known.values.add(json);
  }
}

/** Returns `known`, extended with the fields found in the items. */
export function withFieldsOf(known: Fields, items: Item[]): Fields {
  const fields = new Map(known);
  for (const { content } of items.slice(0, LIMITS.items))
    if (content.kind === 'json') collectFields(fields, '', content.text, 0);
  return fields;
}

/** An open bracket. */
interface Level {
  bracket: string;
  /** The field that the conditions inside this bracket apply to; empty at the top level of a filter. */
  field: string;
  /** The member whose value is being typed. */
  name?: string;
}

/** The brackets that are still open after these tokens, the outermost first. */
function openLevels(before: Token[]): Level[] {
  const open: Level[] = [];
  before.forEach(({ text }, index) => {
    const level = open.at(-1);
    const last = before[index - 1]?.text ?? '';
    if (isOpening(text)) open.push({ bracket: text, field: level ? fieldPathOf(level) : '' });
    else if (isClosing(text)) open.pop();
    else if (level && text === ':') level.name = jsonError(last) ? last.replace(/^'|'$/g, '') : unquote(last);
    else if (level && text === ',') level.name = undefined;
  });
  return open;
}

function namesField(name: string | undefined): name is string {
  return name !== undefined && /^(?!\$)|^\$(key|value|metadata)\b/.test(name);
}

/** The path of the field to which the value that is being typed applies. */
function fieldPathOf({ field, name }: Level): string {
  return namesField(name) ? (field && `${field}.`) + name : field;
}

/** Appends any missing closing brackets, so that the user need not type them. */
export function closeBrackets(filter: string): string {
  const missing = openLevels(tokenize(filter)).map(({ bracket }) => (bracket === '{' ? '}' : ']'));
  return filter.trim() + missing.toReversed().join('');
}

function memberOption({ name, meaning, around = ['', ''] }: Operator): Option {
  return { label: name, detail: meaning, typed: [`${JSON.stringify(name)}: ${around[0]}`, around[1]] };
}

function inBraces(option: Option): Option {
  return { ...option, typed: [`{${option.typed[0]}`, `${option.typed[1]}}`] };
}

function optionsAt(open: Level[], fields: Fields, dialect: Dialect): Option[] {
  const level = open.at(-1);
  const below = (prefix: string): Option[] =>
    [...fields]
      .filter(([path]) => path.startsWith(prefix))
      .map(([path, { type }]) => memberOption({ name: path.slice(prefix.length), meaning: type }));
  if (!level) return [...below(''), ...dialect.combining.map(memberOption)].map(inBraces);
  if (level.bracket === '{' && level.name === undefined) {
    if (!level.field) return [...below(''), ...dialect.combining.map(memberOption)];
    const inner = open.at(-2)?.name === '$elemMatch' ? below(`${level.field}.`) : [];
    return [...inner, ...dialect.onFields.map(memberOption)];
  }
  const seen = level.name === '$exists' ? ['true', 'false'] : [...(fields.get(fieldPathOf(level))?.values ?? [])];
  const values = seen.map((json): Option => ({ label: json, detail: 'value', typed: [json, ''] }));
  if (!namesField(level.name)) return values;
  const operators = dialect.onFields.map(memberOption).map(inBraces);
  // Many values would push the operators out of sight.
  return values.length > 5 ? [...operators, ...values] : [...values, ...operators];
}

/** The options that contain the word, prefix matches first. */
function matching(options: Option[], word: string): Option[] {
  const rank = ({ label }: Option): number => {
    const text = label.toLowerCase().replace(/^"/, '');
    const wanted = word.toLowerCase();
    return text.startsWith(`$${wanted}`) ? 0 : Math.min(text.indexOf(wanted), 1);
  };
  const found = options.filter((option) => rank(option) >= 0);
  return found.toSorted((one, other) => rank(one) - rank(other)).slice(0, LIMITS.options);
}

/** For each opening quote, matches the rest of the string after the caret. */
const REST_OF_STRING: Record<string, RegExp> = { '"': /^[^"{}[\]:,]*"/, "'": /^[^'{}[\]:,]*'/ };

export function completeFilter(text: string, caret: number, fields: Fields, dialect: Dialect): Completion {
  const before = tokenize(text.slice(0, caret));
  const last = before.at(-1);
  const isWord = last && !/^[[\]{}:,]$/.test(last.text) && last.at + last.text.length === caret;
  const word = isWord && !/^(["'])(\\.|[^\\])*\1$/.test(last.text) ? before.pop() : undefined;
  const from = word?.at ?? caret;
  if (!['{', '[', ':', ',', undefined].includes(before.at(-1)?.text)) return { from, to: caret, options: [] };
  const rest = REST_OF_STRING[word?.text.charAt(0) ?? ''] ?? /^[\w$.]*/;
  const to = caret + (rest.exec(text.slice(caret))?.[0].length ?? 0);
  const options = matching(optionsAt(openLevels(before), fields, dialect), word?.text.replace(/^["']/, '') ?? '');
  if (!/^\s*:/.test(text.slice(to))) return { from, to, options };
  // The member has a value already, so only its name is replaced.
  return { from, to, options: options.map((option) => ({ ...option, typed: [JSON.stringify(option.label), ''] })) };
}

export function completeFields(text: string, caret: number, fields: Fields): Completion {
  const word = text.slice(0, caret).replace(/^(.*[,{])?\s*[-+]?/, '');
  const options = [...fields].map(([path, { type }]): Option => ({ label: path, detail: type, typed: [path, ''] }));
  const to = caret + text.slice(caret).search(/[,:}]|$/);
  return { from: caret - word.length, to, options: matching(options, word).filter(({ label }) => label !== word) };
}
