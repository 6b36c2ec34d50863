// The type of a column, and the values of its cells.
//
// A column without a declared type is text unless all its cells are numbers, booleans or JSON. So one 01234 keeps all postal
// codes text, and one 13/02/2026 tells how to read the other dates.

import { refuse } from '../refuse';
import { MIDNIGHT, looksLocal, parseDetected, parseMoment, parseOffset, type Moment } from './dates';
import { literal, splitPath, unmark, unmarkInside } from './escape';
import { hasDoubtfulExponent, isWhole, looksLikeAmount, looksLikeCode, parseNumber } from './numbers';
import { TYPES, type DateOrder, type DecimalMark, type ReadOptions, type Type } from './options';
import { shown, type Row } from './records';

const TRUE = ['true', 't', 'yes', '1', 'wahr', 'vrai', 'verdadero'];
const FALSE = ['false', 'f', 'no', '0', 'falsch', 'faux', 'falso'];

interface FieldRules {
  type?: string;
  enum?: unknown[];
}

/** The types in the schema of a collection, by the paths of their fields. */
export function declaredTypes(schemaJson: string): Map<string, Type> {
  const { fields = {} } = JSON.parse(schemaJson || '{}') as { fields?: Record<string, FieldRules> };
  const declared = ({ type = 'any', enum: choices }: FieldRules): Type => {
    if (type === 'uuid' || (type === 'any' && choices?.every((choice) => typeof choice === 'string'))) return 'string';
    return type === 'decimal' ? 'number' : (TYPES.find((known) => known === type) ?? 'any');
  };
  return new Map(Object.entries(fields).map(([path, rules]) => [path, declared(rules)])).set('_id', 'string');
}

/** What the cells of a column tell about a convention, such as the decimal mark. */
interface Evidence<Convention> {
  /** The convention of the first cell that can be read in only one way. */
  proven?: Convention;
  /** The first row whose cell has two meanings. */
  ambiguous?: Row;
}

/** Reads a cell by both conventions. Returns whether it can be read like the cells before it. */
function weigh<T extends string>(
  evidence: Evidence<T>,
  row: Row,
  choices: [T, T],
  parse: (choice: T) => string | undefined,
): boolean {
  if (evidence.proven) return parse(evidence.proven) !== undefined;
  const [one, other] = choices.map(parse);
  if (!one && !other) return false;
  if (!one || !other) evidence.proven = choices[one ? 0 : 1];
  else if (one !== other) evidence.ambiguous ??= row;
  return true;
}

/** What the other columns agree on holds for one that does not tell. */
function unanimous<T>(all: Evidence<T>[]): T | undefined {
  const [agreed, ...others] = new Set(all.map(({ proven }) => proven).filter(Boolean));
  return others.length === 0 ? agreed : undefined;
}

export class Column {
  readonly path: string[];
  private decimal: Evidence<DecimalMark>;
  private readonly dates: Evidence<DateOrder>;
  private readonly chosenDates: DateOrder | undefined;
  private readonly utcOffset: string | undefined;

  constructor(
    private readonly index: number,
    private readonly name: string,
    private type: Type,
    options: ReadOptions,
  ) {
    this.path = splitPath(name);
    this.decimal = { proven: options.decimal };
    this.dates = { proven: options.dates };
    this.chosenDates = options.dates;
    this.utcOffset = parseOffset(options.utcOffset ?? '');
  }

  /** Decides the types and conventions of all columns, and returns the notes about them. */
  static decideAll(columns: Column[], rows: Row[], separator: string): string[] {
    const notes = columns.map((column) => column.decideType(rows));
    const mark = unanimous(columns.map(({ decimal }) => decimal));
    const order = unanimous(columns.map(({ dates }) => dates));
    for (const column of columns) {
      if (mark) notes.push(column.adoptDecimalMark(mark, separator));
      column.dates.proven ??= order;
      notes.push(column.assumeDecimalMark(separator));
      const { proven, ambiguous } = column.dates;
      if (ambiguous && !proven)
        column.refuse(ambiguous, 'may have the day or the month first: choose the order of dates');
    }
    return notes.filter((note) => note !== undefined);
  }

  get hasDecimalCommas(): boolean {
    return ['any', 'number'].includes(this.type) && this.decimal.proven === 'comma';
  }

  /** The JSON of a cell; `undefined` if it is empty. */
  value(row: Row): string | undefined {
    const cell = unmarkInside(this.cell(row));
    if (!cell.trim()) return undefined;
    return cell.trim() === 'null' ? 'null' : this.convert(cell, (why) => this.refuse(row, why));
  }

  refuse(row: Row, why: string): never {
    return refuse(this.describe(row, why));
  }

  /** Returns a note if the column may be meant as another type than it gets. */
  decideType(rows: Row[]): string | undefined {
    const telling = rows.filter((row) => !/^'|^\s*(null\s*)?$/.test(this.cell(row)));
    const texts = telling.filter((row) => !this.observe(row));
    const [first] = texts;
    if (this.type !== 'any') return undefined;
    if (!first && telling.length > 0) {
      const doubtful = telling.find((row) => hasDoubtfulExponent(this.cell(row).trim()));
      return doubtful && this.describe(doubtful, 'is read as a number, but may be a code or have lost digits');
    }
    this.type = 'string';
    this.decimal = {};
    if (!first) return undefined;
    if (texts.length * 2 <= telling.length) return this.describe(first, 'makes the whole column text');
    const text = this.cell(first).trim();
    if (looksLocal(text)) return this.describe(first, 'looks like a date, but stays text');
    return looksLikeAmount(text) ? this.describe(first, 'looks like an amount, but stays text') : undefined;
  }

  /** Gathers the evidence of a cell, and returns whether it is more than text. */
  private observe(row: Row): boolean {
    const text = this.cell(row).trim();
    const weighNumber = (): boolean => weigh(this.decimal, row, ['point', 'comma'], (mark) => parseNumber(text, mark));
    if (this.type === 'date' || this.type === 'datetime') {
      return weigh(this.dates, row, ['day-first', 'month-first'], (order) => parseDetected(text, order)?.date);
    }
    if (this.type === 'any') return !!literal(text) || (!looksLikeCode(text) && weighNumber());
    return ['integer', 'number'].includes(this.type) && weighNumber();
  }

  /**
   * Takes the mark of the other columns, unless this one has its own. Returns a note if that decides a cell against the custom
   * of the separator: their 1.2 may be the number of a section. Between commas the whole table gets a note instead.
   */
  adoptDecimalMark(mark: DecimalMark, separator: string): string | undefined {
    const { proven, ambiguous } = this.decimal;
    this.decimal.proven ??= mark;
    const isUnusual = (mark === 'comma') !== (separator === ';');
    if (proven || !ambiguous || !isUnusual || separator === ',') return undefined;
    const number = parseNumber(this.cell(ambiguous).trim(), mark);
    return this.describe(ambiguous, `is read as ${number}, by the decimal mark of other columns`);
  }

  /** If no cell tells, 1,234 is a fraction between semicolons, and 1.234 is one elsewhere. */
  assumeDecimalMark(separator: string): string | undefined {
    const { proven, ambiguous } = this.decimal;
    if (proven || !ambiguous) return undefined;
    const hasComma = this.cell(ambiguous).includes(',');
    if (hasComma !== (separator === ';') || this.type === 'integer') {
      this.refuse(ambiguous, 'may be a fraction or thousands: choose the decimal mark');
    }
    this.decimal.proven = hasComma ? 'comma' : 'point';
    return separator === ',' ? undefined : this.describe(ambiguous, 'is read as a fraction, not as thousands');
  }

  private convert(cell: string, fail: (why: string) => never): string {
    const text = unmark(cell).trim();
    const { proven: mark = 'point' } = this.decimal;
    const number = (): string =>
      parseNumber(text, mark) ?? fail(`is not a number like ${mark === 'point' ? '-1234.5' : '-1234,5'}`);
    switch (this.type) {
      case 'any':
        return cell.startsWith("'") ? JSON.stringify(cell.slice(1)) : (literal(text) ?? number());
      case 'string':
        return JSON.stringify(unmark(cell));
      case 'number':
        return number();
      case 'integer':
        return isWhole(parseNumber(text, mark) ?? '') ? number() : fail('is not a whole number with all its digits');
      case 'boolean':
        if (TRUE.includes(text.toLowerCase())) return 'true';
        return FALSE.includes(text.toLowerCase()) ? 'false' : fail('is neither true nor false');
      case 'date': {
        const moment = this.moment(text);
        return moment?.time === MIDNIGHT ? `"${moment.date}"` : fail('is not a date like 2026-01-31');
      }
      case 'datetime': {
        const moment = this.moment(text) ?? fail('is not a time like 2026-01-31 12:00:00');
        const offset = moment.offset ?? this.utcOffset;
        if (!offset) fail('has no time zone: enter the UTC offset, such as +01:00, or Z for UTC');
        return `"${moment.date}T${moment.time}${offset}"`;
      }
      case 'object':
        return literal(text)?.startsWith('{') ? text : fail('is not a JSON object');
      case 'array':
        return literal(text)?.startsWith('[') ? text : fail('is not a JSON list like ["a", "b"]');
    }
  }

  private moment(text: string): Moment | undefined {
    if (this.chosenDates) return parseMoment(text, this.chosenDates);
    return parseDetected(text, this.dates.proven ?? 'day-first');
  }

  private cell(row: Row): string {
    return row.cells[this.index] ?? '';
  }

  private describe(row: Row, why: string): string {
    return `line ${row.line}, column ${shown(this.name)}: ${shown(this.cell(row))} ${why}`;
  }
}
