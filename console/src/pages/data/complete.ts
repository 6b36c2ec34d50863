// What may be typed next in a filter or a sort order: fields, operators, and values that were seen. It asks the node nothing.

import type { Item } from './items';
import { closes, members, mistake, opens, pathPart, plain, tokens, typeOf, type Token } from './json';
import type { Dialect, Operator } from './notation';

/** Fields by their paths, each with some of its values as JSON texts. */
export type Fields = Map<string, { type: string; values: Set<string> }>;

export interface Option {
  label: string;
  detail: string;
  /** What is typed before and behind the caret. */
  typed: [string, string];
}

/** An option replaces the text between `from` and `to`. */
export interface Completion {
  from: number;
  to: number;
  options: Option[];
}

const MOST = { fields: 500, depth: 4, elements: 5, values: 50, valueLength: 60, options: 40 };

function learn(fields: Fields, path: string, json: string, depth: number): void {
  if (depth > MOST.depth || (fields.size >= MOST.fields && !fields.has(path))) return;
  const type = typeOf(json);
  const known = fields.get(path) ?? { type, values: new Set() };
  if (known.type === 'null' || known.type === '') known.type = type;
  if (path) fields.set(path, known);
  if (type === 'object') {
    for (const [name, value] of members(json)) learn(fields, (path && `${path}.`) + pathPart(name), value, depth + 1);
  } else if (type === 'list') {
    for (const value of [...members(json).values()].slice(0, MOST.elements)) learn(fields, path, value, depth + 1);
  } else if (type !== 'number' && json.length <= MOST.valueLength && known.values.size < MOST.values) {
    known.values.add(json);
  }
}

/** These fields, and those of the items. */
export function withFieldsOf(known: Fields, items: Item[]): Fields {
  const fields = new Map(known);
  for (const { content } of items) if (content.kind === 'json') learn(fields, '', content.text, 0);
  return fields;
}

/** An open bracket. */
interface Level {
  bracket: string;
  /** The field that the conditions in it are about; empty in a whole filter. */
  field: string;
  /** The member whose value is being typed. */
  name?: string;
}

function levels(before: Token[]): Level[] {
  const open: Level[] = [];
  before.forEach(({ text }, index) => {
    const [level, last] = [open.at(-1), before[index - 1]?.text ?? ''];
    if (opens(text)) open.push({ bracket: text, field: level ? subject(level) : '' });
    else if (closes(text)) open.pop();
    else if (level && text === ':') level.name = mistake(last) ? last : plain(last);
    else if (level && text === ',') level.name = undefined;
  });
  return open;
}

function namesField(name: string | undefined): name is string {
  return name !== undefined && /^(?!\$)|^\$(key|value|metadata)\b/.test(name);
}

function subject({ field, name }: Level): string {
  return namesField(name) ? (field && `${field}.`) + name : field;
}

/** With the brackets that are still open closed, so that nobody has to type those. */
export function closed(filter: string): string {
  const missing = levels(tokens(filter)).map(({ bracket }) => (bracket === '{' ? '}' : ']'));
  return filter.trim() + missing.toReversed().join('');
}

function member({ name, meaning, around = ['', ''] }: Operator): Option {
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
      .map(([path, { type }]) => member({ name: path.slice(prefix.length), meaning: type }));
  if (!level) return [...below(''), ...dialect.combining.map(member)].map(inBraces);
  if (level.bracket === '{' && level.name === undefined) {
    if (!level.field) return [...below(''), ...dialect.combining.map(member)];
    const inner = open.at(-2)?.name === '$elemMatch' ? below(`${level.field}.`) : [];
    return [...inner, ...dialect.onFields.map(member)];
  }
  const seen = level.name === '$exists' ? ['true', 'false'] : [...(fields.get(subject(level))?.values ?? [])];
  const values = seen.map((json): Option => ({ label: json, detail: 'value', typed: [json, ''] }));
  if (!namesField(level.name)) return values;
  const operators = dialect.onFields.map(member).map(inBraces);
  // Many values would push the operators out of sight.
  return values.length > 5 ? [...operators, ...values] : [...values, ...operators];
}

/** The options that contain the word, those that begin with it first. */
function matching(options: Option[], word: string): Option[] {
  const place = ({ label }: Option): number => {
    const [text, wanted] = [label.toLowerCase().replace(/^"/, ''), word.toLowerCase()];
    return text.startsWith(`$${wanted}`) ? 0 : Math.min(text.indexOf(wanted), 1);
  };
  const found = options.filter((option) => place(option) >= 0);
  return found.toSorted((one, other) => place(one) - place(other)).slice(0, MOST.options);
}

export function completeFilter(text: string, caret: number, fields: Fields, dialect: Dialect): Completion {
  const before = tokens(text.slice(0, caret));
  const last = before.at(-1);
  const isWord = last && !/^[[\]{}:,]$/.test(last.text) && last.at + last.text.length === caret;
  const word = isWord && (!last.text.startsWith('"') || mistake(last.text)) ? before.pop() : undefined;
  const from = word?.at ?? caret;
  if (!['{', '[', ':', ',', undefined].includes(before.at(-1)?.text)) return { from, to: caret, options: [] };
  const rest = word?.text.startsWith('"') ? /^[^"{}[\]:,]*"/ : /^[\w$.]*/;
  const to = caret + (rest.exec(text.slice(caret))?.[0].length ?? 0);
  const options = matching(optionsAt(levels(before), fields, dialect), word?.text.replace(/^"/, '') ?? '');
  if (!/^\s*:/.test(text.slice(to))) return { from, to, options };
  // Only the name of a member that has its value already is changed.
  return { from, to, options: options.map((option) => ({ ...option, typed: [JSON.stringify(option.label), ''] })) };
}

export function completeSort(text: string, caret: number, fields: Fields): Completion {
  const word = text.slice(0, caret).replace(/^(.*,)?\s*[-+]?/, '');
  const options = [...fields].map(([path, { type }]): Option => ({ label: path, detail: type, typed: [path, ''] }));
  const to = caret + text.slice(caret).search(/,|$/);
  return { from: caret - word.length, to, options: matching(options, word).filter(({ label }) => label !== word) };
}
