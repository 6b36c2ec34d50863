// Addition of JSON numbers. As on a node, a sum is formatted like its operands, since readers in other languages infer
// the type from the format: 10.10 + 0.2 = 10.30, and an integer stays an integer as long as the sum is whole. A sum of
// floats is rounded to a float; any other sum is exact.

import Big from 'big.js';

import { refused } from '../../../errors.js';

const NUMBER = /^(-?(?:0|[1-9]\d*))(?:\.(\d+))?(?:[eE]([-+]?\d+))?$/;
/** The exponent with which Python writes a `Decimal`. */
const DECIMAL_MARK = 'E-0';
const MAX_DIGITS = 1_000;

/** `units / 10 ** scale`. */
export interface JsonNumber {
  units: bigint;
  scale: number;
  kind: 'integer' | 'float' | 'decimal';
  /** The number of digits written after the decimal point. */
  places: number;
}

/** Returns `undefined` if the text is not a number. */
export function parseNumber(json: string): JsonNumber | undefined {
  const [text, whole = '', fraction = '', exponent] = NUMBER.exec(json.trim()) ?? [];
  if (text === undefined) return undefined;
  const scale = fraction.length - Number(exponent ?? 0);
  if (Math.max(whole.length + fraction.length, Math.abs(scale)) > MAX_DIGITS) {
    throw refused(`the sum would have more than ${MAX_DIGITS} digits`);
  }
  const units = BigInt(whole + fraction);
  if (text.endsWith(DECIMAL_MARK)) return { units, scale, kind: 'decimal', places: fraction.length };
  return { units, scale, kind: text === whole ? 'integer' : 'float', places: exponent ? 0 : fraction.length };
}

/** The sum as JSON. A missing number counts as 0. */
export function addNumbers(present: JsonNumber | undefined, by: JsonNumber): string {
  const before = present ?? { ...by, units: 0n };
  const scale = Math.max(before.scale, by.scale, 0);
  const units = before.units * 10n ** BigInt(scale - before.scale) + by.units * 10n ** BigInt(scale - by.scale);
  const digits = String(units < 0n ? -units : units).padStart(scale + 1, '0');
  const whole = (units < 0n ? '-' : '') + digits.slice(0, digits.length - scale);
  const fraction = digits.slice(digits.length - scale).replace(/0+$/, '');
  const withPlaces = (places: number): string =>
    fraction || places > 0 ? `${whole}.${fraction.padEnd(places, '0')}` : whole;

  const places = Math.max(before.places, by.places);
  if (before.kind === 'decimal' || by.kind === 'decimal') return withPlaces(places) + DECIMAL_MARK;
  if (before.kind === 'integer' && !fraction) return whole;
  const sum = withPlaces(Math.max(places, 1));
  const fromFloats = [before, by].every((operand) => operand.kind === 'integer' || isFloat(operand));
  if (!fromFloats || isFloat({ units, scale }) || !Number.isFinite(Number(sum))) return sum;
  const rounded = new Big(String(Number(sum))).toFixed();
  return rounded.includes('.') ? rounded : `${rounded}.0`;
}

/** Whether the number survives a round trip through a float unchanged. */
function isFloat({ units, scale }: Pick<JsonNumber, 'units' | 'scale'>): boolean {
  const text = `${units}e${-scale}`;
  return Number.isFinite(Number(text)) && new Big(text).eq(String(Number(text)));
}
