// Numbers as spreadsheets write them: 1234.5, 1,234.5, 1.234,5, 1 234,5, 1.2E+03. All digits are kept.

import type { DecimalMark } from './options';

/** In India the groups before the last have two digits. */
const GROUPED = /^[1-9]\d{0,2}((\D\d{3})+|(,\d{2})+,\d{3})$/;

/** Whether a spreadsheet may take a text for a number. True of all that `parseNumber` accepts. */
export function looksNumeric(text: string): boolean {
  return /^[-+−]?[.,]?\d[\d.,'’ \u00a0\u202f]*([eE][-+]?\d+)?$/.test(text);
}

/** Whether digits are more likely a code than an amount: 007, +4930123, 555 123 456, 10.100.200.250. */
export function looksLikeCode(text: string): boolean {
  return /^(-?0\d.*|\+\d+|\+?\d+( \d+)+|\d+(\.\d+){3})$/.test(text);
}

/** Whether a number may be a code with an E, like 12E345, or a long one that a spreadsheet has rounded, like 4.00638E+12. */
export function hasDoubtfulExponent(text: string): boolean {
  return /^(\d+[eE]\d+|\d[.,]\d+E\+1[1-9])$/.test(text);
}

/** Whether a text is a number with a currency, a percent sign or a short unit. */
export function looksLikeAmount(text: string): boolean {
  return /^-?([$€£¥]\s?-?\d[\d.,]*|\d[\d.,]*(\s?[$€£¥%]|\s[a-zA-Z]{1,3}))$/.test(text);
}

/** The JSON of a number. */
export function parseNumber(text: string, mark: DecimalMark): string | undefined {
  if (!looksNumeric(text)) return undefined;
  const parts = (mark === 'point' ? /^([^.e]*)(?:\.(\d+))?(e.*)?$/i : /^([^,e]*)(?:,(\d+))?(e.*)?$/i).exec(text);
  if (!parts) return undefined;
  const [, signed = '', fraction, exponent] = parts;
  const whole = signed.replace(/^[-+−]/, '');
  if (/\D/.test(whole) && (exponent || !GROUPED.test(whole))) return undefined;
  const sign = /^[-−]/.test(signed) ? '-' : '';
  return [sign, whole.replace(/^0+|\D/g, '') || '0', fraction && `.${fraction}`, exponent].join('');
}

/** Whether a JSON number is whole. One with an exponent is not taken as that: spreadsheets write it when they drop digits. */
export function isWhole(json: string): boolean {
  return /^-?\d+(\.0+)?$/.test(json);
}
