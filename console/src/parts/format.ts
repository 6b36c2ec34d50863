// Numbers, sizes and times as people read them.

type Whole = number | bigint;

/** With all its digits. */
export function count(number: Whole): string {
  return number.toLocaleString('en');
}

/** `3 documents`. */
export function counted(number: Whole, one: string, many = `${one}s`): string {
  return `${count(number)} ${Number(number) === 1 ? one : many}`;
}

function rounded(number: number): string {
  return number.toLocaleString('en', { maximumFractionDigits: Math.abs(number) < 10 ? 1 : 0 });
}

export function bytes(number: Whole): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(Math.abs(Number(number)), 1)) / 10), units.length - 1);
  return `${rounded(Number(number) / 1024 ** power)} ${units[power]}`;
}

const SPANS: [string, number][] = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
  ['ms', 1],
];

export function duration(milliseconds: Whole): string {
  const [unit, size] = SPANS.find(([, least]) => Number(milliseconds) >= least) ?? ['µs', 0.001];
  return `${rounded(Number(milliseconds) / size)} ${unit}`;
}

/** `2026-12-25 21:04:05`, in the time zone of the browser. */
export function time(epochMs: Whole): string {
  return new Date(Number(epochMs)).toLocaleString('sv');
}

/** One word of a shell command, whatever the text is. */
export function shellWord(text: string): string {
  return /^[\w./:@][\w./:@=-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
