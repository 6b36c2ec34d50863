// Import options that a CSV or TSV file does not state itself: its separator, encoding, conventions and types.

import type { JSX } from 'preact';

import { truncate } from './Content';
import type { ReadOptions } from './notation';

const SEPARATORS = { ',': 'comma', ';': 'semicolon', '\t': 'tab', '|': 'vertical bar' };
const DECIMAL_MARKS = { point: 'point: 1,234.5', comma: 'comma: 1.234,5' };
const DATE_ORDERS = { 'day-first': 'day first: 31/01', 'month-first': 'month first: 01/31' };
const ENCODINGS = {
  'utf-8': 'UTF-8',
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
};
const TYPES = ['string', 'integer', 'number', 'boolean', 'date', 'datetime', 'object', 'array'];
const TYPE_NAMES = Object.fromEntries(TYPES.map((type) => [type, type]));

interface ImportOptionsProps {
  titles: string[];
  options: ReadOptions;
  onChange: (options: ReadOptions) => void;
}

export function ImportOptions({ titles, options, onChange }: ImportOptionsProps): JSX.Element {
  const set = (change: ReadOptions): void => onChange({ ...options, ...change });
  const setType = (title: string, type?: string): void => set({ types: new Map(options.types).set(title, type) });
  return (
    <>
      <div class="data-options">
        <Choice
          label="Separator"
          choices={SEPARATORS}
          value={options.separator}
          onChange={(separator) => set({ separator })}
        />
        <Choice
          label="Encoding"
          choices={ENCODINGS}
          value={options.encoding}
          onChange={(encoding) => set({ encoding })}
        />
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
  value: string | undefined;
  onChange: (value: string | undefined) => void;
}

function Choice({ label, choices, value, onChange }: ChoiceProps): JSX.Element {
  return (
    <label>
      {label}
      <select value={value ?? ''} onChange={(event) => onChange(event.currentTarget.value || undefined)}>
        <option value="">automatic</option>
        {Object.entries(choices).map(([choice, text]) => (
          <option key={choice} value={choice}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}
