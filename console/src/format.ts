// Human-readable formatting of numbers, sizes and times.

type Numeric = number | bigint;

/** Formats a number in full, with thousands separators. */
export function count(number: Numeric): string {
  return number.toLocaleString('en');
}

/** Formats a count with its noun, such as `3 documents`. */
export function pluralize(number: Numeric, one: string, many = `${one}s`): string {
  return `${count(number)} ${Number(number) === 1 ? one : many}`;
}

/** Rounds to a whole number, or to one decimal place below 10. */
export function rounded(number: number): string {
  return number.toLocaleString('en', { maximumFractionDigits: Math.abs(number) < 10 ? 1 : 0 });
}

export function bytes(number: Numeric): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(Math.abs(Number(number)), 1)) / 10), units.length - 1);
  return `${rounded(Number(number) / 1024 ** power)} ${units[power]}`;
}

const TIME_UNITS: [string, number][] = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
  ['ms', 1],
];

export function duration(milliseconds: Numeric): string {
  const [unit, size] = TIME_UNITS.find(([, least]) => Number(milliseconds) >= least) ?? ['µs', 0.001];
  return `${rounded(Number(milliseconds) / size)} ${unit}`;
}

/** `2026-12-25 21:04:05`, in the time zone of the browser. */
export function time(epochMs: Numeric): string {
  return new Date(Number(epochMs)).toLocaleString('sv');
}

/** Quotes the text, if necessary, so that a shell reads it as one argument. */
export function shellQuote(text: string): string {
  return /^[\w./:@][\w./:@=-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
