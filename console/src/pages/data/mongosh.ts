// Translates what people type in mongosh into Extended JSON: bare names, single quotes, /patterns/, ISODate(…).
//
// Only literals are read; nothing is evaluated. JSON passes byte for byte, and numbers keep their digits. The command has the
// same reader, and tests/notations/mongosh.json holds both to the same answers.

import { jsonError, unquote } from './json';
import { refuse } from './refuse';

const MAX_DEPTH = 128;
const SPACE = /([ \t\r\n]+|\/\/.*|\/\*[^]*?\*\/)+/y;
const WORD = /[\p{Alphabetic}\p{N}_$.+-]+/uy;
const STRING = /"[^"\\\n]*(?:\\.[^"\\\n]*)*"|'[^'\\\n]*(?:\\.[^'\\\n]*)*'/y;
const REGEX = /\/(\\.|\[(\\.|[^\]\\\n])*\]|[^/[\\\n])+\/[a-z]*/y;

/** A document of a file, and the line in which it begins. */
export interface Located {
  line: number;
  json: string;
}

/** The JSON of one value. A blank text stays as it is. `what` names the text in errors, such as `filter`. */
export function toJson(what: string, text: string): string {
  if (!text.trim() || !jsonError(text)) return text;
  const parser = new Parser(what, text);
  const json = parser.value();
  return parser.next() ? parser.expected('the end') : json;
}

/** Documents that follow each other, or stand in a list. */
export function parseDocuments(text: string): Located[] {
  const parser = new Parser('document', text);
  const lists: Located[][] = [];
  while (parser.next()) {
    lists.push(parser.next() === '[' ? parser.items('[', ']', () => parser.document()) : [parser.document()]);
  }
  return lists.flat();
}

class Parser {
  private at = 0;
  private line = 1;
  private depth = 0;

  constructor(
    private readonly what: string,
    private readonly text: string,
  ) {}

  /** The next character after spaces and comments; empty at the end. */
  next(): string {
    const space = this.take(SPACE);
    if (space) this.line += space.split('\n').length - 1;
    return this.text.charAt(this.at);
  }

  document(): Located {
    if (this.next() !== '{') this.expected('an object');
    const { at, line } = this;
    const json = this.value();
    const original = this.text.slice(at, this.at);
    return { line, json: original === json || !jsonError(original) ? original : json };
  }

  value(): string {
    switch (this.next()) {
      case '{':
        return `{${this.items('{', '}', () => this.member()).join(',')}}`;
      case '[':
        return `[${this.items('[', ']', () => this.value()).join(',')}]`;
      case '"':
      case "'":
        return JSON.stringify(this.string());
      case '/':
        return JSON.stringify({ $regularExpression: this.regex() });
      default:
        return this.wordOrCall();
    }
  }

  /** Reads what stands between two brackets, separated by commas. */
  items<Item>(open: string, close: string, item: () => Item): Item[] {
    if (this.depth === MAX_DEPTH) this.fail(`brackets are nested more than ${MAX_DEPTH} deep`);
    this.eat(open);
    this.depth += 1;
    const items: Item[] = [];
    while (!this.eat(close)) {
      items.push(item());
      if (!this.eat(',') && this.next() !== close) this.expected(`a comma or ${close}`);
    }
    this.depth -= 1;
    return items;
  }

  expected(what: string): never {
    return this.fail(`expected ${what}, found ${describe(this.next())}`);
  }

  private member(): string {
    const name = /["']/.test(this.next()) ? this.string() : (this.take(WORD) ?? this.expected('a name'));
    if (!this.eat(':')) this.expected('a colon');
    if (name !== '$regex' || this.next() !== '/') return `${JSON.stringify(name)}:${this.value()}`;
    const { pattern, options } = this.regex();
    return JSON.stringify({ $regex: pattern, $options: options || undefined }).slice(1, -1);
  }

  private string(): string {
    const literal = this.take(STRING) ?? this.fail('this string has no closing quote');
    return unescape(literal.slice(1, -1), (why) => this.fail(why));
  }

  private regex(): RegularExpression {
    const literal = this.take(REGEX) ?? this.fail('this regular expression has no closing /');
    const end = literal.lastIndexOf('/');
    return regularExpression(literal.slice(1, end), literal.slice(end + 1), (why) => this.fail(why));
  }

  private wordOrCall(): string {
    const start = this.at;
    const fail: Fail = (why) => this.fail(why, start);
    this.take(/new +/y);
    const word = this.take(WORD) ?? this.expected('a value');
    if (this.next() === '(') {
      const values = this.items('(', ')', () => this.value());
      return call(word, values, fail);
    }
    if (['true', 'false', 'null'].includes(word)) return word;
    if (['NaN', 'Infinity', '-Infinity', 'undefined'].includes(word)) fail(`found ${word}, which JSON does not have`);
    if (['True', 'False', 'None'].includes(word)) fail(`${word} is not a value: write true, false or null`);
    return number(word) ?? fail(`${word} is not a value: put text in quotes`);
  }

  private eat(sign: string): boolean {
    const isNext = this.next() === sign;
    if (isNext) this.at += 1;
    return isNext;
  }

  private take(token: RegExp): string | undefined {
    token.lastIndex = this.at;
    const found = token.exec(this.text)?.[0];
    this.at += found?.length ?? 0;
    return found;
  }

  private fail(why: string, at = this.at): never {
    const lines = this.text.slice(0, at).split('\n');
    return refuse(`invalid ${this.what}: line ${lines.length}, column ${[...(lines.at(-1) ?? '')].length + 1}: ${why}`);
  }
}

type Fail = (why: string) => never;

interface RegularExpression {
  pattern: string;
  options: string;
}

function describe(character: string): string {
  if (/[“”„‘’]/.test(character)) return `a typographic quote (${character}: replace it with a straight one)`;
  if (/[\s\u200b\u2060]/.test(character)) return 'a special space (replace it with a plain space)';
  return character || 'the end';
}

function regularExpression(pattern: string, flags: string, fail: Fail): RegularExpression {
  const unknown = /[^imsxgu]/.exec(flags);
  if (unknown) fail(`${unknown[0]} is not a flag of regular expressions: use i, m, s or x`);
  // Patterns always match Unicode, and one match is enough.
  return { pattern, options: flags.replace(/[gu]/g, '') };
}

const IN_JSON: Record<string, string> = { "\\'": "'", '"': '\\"', '\t': '\\t' };

/** Unlike JavaScript it refuses unknown escapes, since '\d' is never meant as d. */
function unescape(content: string, fail: Fail): string {
  const json = content.replace(/\\x([\da-fA-F]{2})|\\.|["\t]/g, (found, hex?: string) =>
    hex ? `\\u00${hex}` : (IN_JSON[found] ?? found),
  );
  try {
    return unquote(`"${json}"`);
  } catch {
    return fail('this string has a wrong escape or a control character: write a backslash as \\\\');
  }
}

function number(word: string): string | undefined {
  const parts = /^(?:\+|(-))?(0|[1-9](?:_?\d)*)?(?:(\.\d+)|\.)?([eE][+-]?\d+)?$/.exec(word);
  const [, sign, whole, fraction, exponent] = parts ?? [];
  return whole || fraction ? [sign, whole?.replaceAll('_', '') ?? '0', fraction, exponent].join('') : undefined;
}

/** The value of a constructor. Its arguments are JSON. */
function call(name: string, values: string[], fail: Fail): string {
  const [first = '', second = ''] = values.map(unquote);
  const only = values.length === 1 ? first : '';
  const takes = (what: string): never => fail(`${name} takes ${what}`);
  switch (name) {
    case 'ObjectId':
      return /^[\da-f]{24}$/i.test(only) ? `"${only.toLowerCase()}"` : takes('24 hexadecimal digits in quotes');
    case 'UUID': {
      const groups = /^([\da-f]{8})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{12})$/.exec(only.toLowerCase());
      return groups ? `"${groups.slice(1).join('-')}"` : takes('32 hexadecimal digits in quotes');
    }
    case 'ISODate':
    case 'Date':
      if (values.length === 0) return `{"$date":${Date.now()}}`;
      if (/^-?\d+$/.test(values.join())) return `{"$date":${only}}`;
      return `{"$date":"${instant(name, only) ?? takes("a date like '2026-01-31' or '2026-01-31T12:00:00Z'")}"}`;
    case 'NumberInt':
    case 'NumberLong':
    case 'Int32':
    case 'Long':
      return number(only)?.match(/^-?\d+$/)?.[0] ?? takes('a whole number');
    case 'NumberDecimal':
    case 'Decimal128':
    case 'Double':
      return number(only) ?? takes('a number');
    case 'RegExp':
      if (![1, 2].includes(values.length) || values.some((json) => !json.startsWith('"'))) {
        takes('a pattern and flags in quotes');
      }
      return JSON.stringify({ $regularExpression: regularExpression(first, second, fail) });
    default:
      if (name.startsWith('db.')) fail(`write only what stands between the brackets of ${name}()`);
      return fail(
        `${name}() is not supported: use ObjectId, UUID, ISODate, Date, RegExp, NumberInt, NumberLong or NumberDecimal`,
      );
  }
}

/** Completes a date to RFC 3339. The node checks the calendar. */
function instant(constructor: string, text: string): string | undefined {
  const parts = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)?(Z|([+-]\d\d):?(\d\d))?)?$/.exec(text);
  const [, date, time, seconds = ':00', zone, zoneHours, zoneMinutes] = parts ?? [];
  // ISODate means UTC, but Date the zone of the machine.
  if (!date || (constructor === 'Date' && time && !zone)) return undefined;
  return `${date}T${time ?? '00:00'}${seconds}${zoneHours ? `${zoneHours}:${zoneMinutes}` : 'Z'}`;
}
