// Import options that a CSV or TSV file does not state itself: its separator, encoding, conventions and types.

import type { JSX } from 'preact';

import { truncate } from './Content';
import type { ParsedFile, ReadOptions } from './notation';

const SEPARATORS = { ',': 'comma', ';': 'semicolon', '\t': 'tab', '|': 'vertical bar' };
const DECIMAL_MARKS = { point: 'point: 1,234.5', comma: 'comma: 1.234,5' };
const DATE_ORDERS = { 'day-first': 'day first: 31/01', 'month-first': 'month first: 01/31' };
const ENCODINGS = {
  'windows-1252': 'Western',
  macintosh: 'Western (Mac)',
  'windows-1250': 'Central European',
  'windows-1257': 'Baltic',
  'windows-1251': 'Cyrillic',
  'windows-1253': 'Greek',
  'windows-1254': 'Turkish',
  'windows-1255': 'Hebrew',
  'windows-1256': 'Arabic',
  'windows-874': 'Thai',
  shift_jis: 'Japanese',
  'euc-kr': 'Korean',
  gbk: 'Chinese (GBK)',
  big5: 'Chinese (Big5)',
  'utf-16le': 'UTF-16 LE',
  'utf-16be': 'UTF-16 BE',
};
const TYPES = ['string', 'integer', 'number', 'boolean', 'date', 'datetime', 'object', 'array'];
const TYPE_NAMES = Object.fromEntries(TYPES.map((type) => [type, type]));

interface ImportOptionsProps {
  file: ParsedFile;
  options: ReadOptions;
  onChange: (options: ReadOptions) => void;
}

export function ImportOptions({ file: { isTable, titles }, options, onChange }: ImportOptionsProps): JSX.Element {
  const set = (change: ReadOptions): void => onChange({ ...options, ...change });
  const setType = (title: string, type?: string): void => set({ types: new Map(options.types).set(title, type) });
  const encodingChoice = (
    <Choice
      label="Encoding"
      choices={ENCODINGS}
      unset="UTF-8, or as marked"
      value={options.encoding}
      onChange={(encoding) => set({ encoding })}
    />
  );
  if (!isTable) return <div class="data-options">{encodingChoice}</div>;
  return (
    <>
      <div class="data-options">
        <Choice
          label="Separator"
          choices={SEPARATORS}
          value={options.separator}
          onChange={(separator) => set({ separator })}
        />
        {encodingChoice}
        <label>
          Header line
          <input
            type="number"
            min={1}
            placeholder="automatic"
            value={options.headerLine ?? ''}
            onInput={(event) => set({ headerLine: lineNumber(event.currentTarget.valueAsNumber) })}
          />
        </label>
        <Choice
          label="Decimal mark"
          choices={DECIMAL_MARKS}
          value={options.decimal}
          onChange={(decimal) => set({ decimal })}
        />
        <Choice
          label="Order of dates"
          choices={DATE_ORDERS}
          value={options.dates}
          onChange={(dates) => set({ dates })}
        />
        <label>
          UTC offset
          <input
            placeholder="+01:00, or Z"
            value={options.utcOffset ?? ''}
            onInput={(event) => set({ utcOffset: event.currentTarget.value || undefined })}
          />
        </label>
        <label>
          Lines to skip
          <input placeholder="2, 100" onInput={(event) => set({ skipLines: event.currentTarget.value })} />
        </label>
        <label>
          Cells without a value
          <input placeholder="n/a, -" onInput={(event) => set({ nulls: event.currentTarget.value })} />
        </label>
        <label class="data-check">
          <input type="checkbox" onChange={(event) => set({ keepTotals: event.currentTarget.checked })} />
          Totals are data
        </label>
      </div>
      <details hidden={titles.length === 0}>
        <summary>Types of the columns</summary>
        <div class="data-options">
          {[...new Set(titles)].map((title) => (
            <Choice
              key={title}
              label={truncate(title)}
              choices={TYPE_NAMES}
              value={options.types?.get(title)}
              onChange={(type) => setType(title, type)}
            />
          ))}
        </div>
      </details>
    </>
  );
}

function lineNumber(typed: number): number | undefined {
  return Number.isSafeInteger(typed) && typed > 0 ? typed : undefined;
}

interface ChoiceProps {
  label: string;
  /** The label of each value. */
  choices: Record<string, string>;
  /** The label of choosing nothing. */
  unset?: string;
  value: string | undefined;
  onChange: (value: string | undefined) => void;
}

function Choice({ label, choices, unset = 'automatic', value, onChange }: ChoiceProps): JSX.Element {
  return (
    <label>
      {label}
      <select value={value ?? ''} onChange={(event) => onChange(event.currentTarget.value || undefined)}>
        <option value="">{unset}</option>
        {Object.entries(choices).map(([choice, text]) => (
          <option key={choice} value={choice}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}
