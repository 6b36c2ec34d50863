// The options that say what a table itself does not tell. Those that are left out are detected.

export type DecimalMark = 'point' | 'comma';
export type DateOrder = 'day-first' | 'month-first';

/** With `any` each cell is what it looks like. */
export const TYPES = ['any', 'string', 'integer', 'number', 'boolean', 'date', 'datetime', 'object', 'array'] as const;
export type Type = (typeof TYPES)[number];

export interface ReadOptions {
  separator?: string;
  encoding?: string;
  headerLine?: number;
  decimal?: DecimalMark;
  dates?: DateOrder;
  /** Of times that have none. */
  utcOffset?: string;
  /** By the names in the header. */
  types?: Map<string, Type | undefined>;
}
