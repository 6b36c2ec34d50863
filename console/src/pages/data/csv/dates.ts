// Dates and times as spreadsheets write them: 2026-01-31, 31.01.2026, 1/31/2026 2:05 PM.

import type { DateOrder } from './options';

/** A date and a time of day, each as RFC 3339 writes it. */
export interface Moment {
  date: string;
  time: string;
  offset?: string;
}

export const MIDNIGHT = '00:00:00';
const CLOCK = /^(\d\d?):([0-5]\d)(:(?:[0-5]\d|60)(?:\.\d+)?)?(?:\s?([ap])m)? ?(.*)$/i;

/** Whether a text begins like a date that has its year at the end. */
export function looksLocal(text: string): boolean {
  return /^\d\d?[-./]\d\d?[-./]\d{4}( |$)/.test(text);
}

/** For an order that the user has not chosen: a date with points has the day first, whatever the others have. */
export function parseDetected(text: string, order: DateOrder): Moment | undefined {
  return parseMoment(text, /^[-/\d]+\./.test(text) ? 'day-first' : order);
}

/** `order` applies where the year is last. */
export function parseMoment(text: string, order: DateOrder): Moment | undefined {
  const [day = '', clock = MIDNIGHT] = text.split(/[Tt ](.*)/s);
  const [, hours, minutes, seconds = ':00', half, zone = ''] = CLOCK.exec(clock) ?? [];
  const date = calendarDate(day, order);
  const offset = parseOffset(zone);
  if (!date || !hours || Number(hours) > (half ? 12 : 23) || (zone && !offset)) return undefined;
  const hour = half ? (Number(hours) % 12) + (/p/i.test(half) ? 12 : 0) : hours;
  return { date, time: `${String(hour).padStart(2, '0')}:${minutes}${seconds}`, offset };
}

function calendarDate(text: string, order: DateOrder): string | undefined {
  const [first, second, third] = text.split(/[-./]/).map((part) => part.padStart(2, '0'));
  let date = `${first}-${second}-${third}`;
  if (looksLocal(text)) {
    date = order === 'day-first' ? `${third}-${second}-${first}` : `${third}-${first}-${second}`;
  } else if (!/^\d{4}[-./]\d\d?[-./]\d\d?$/.test(text)) {
    return undefined;
  }
  // JavaScript takes the 30th of February for a day in March.
  return new Date(date).toJSON()?.startsWith(date) ? date : undefined;
}

/** An offset from UTC as RFC 3339 writes it. */
export function parseOffset(text: string): string | undefined {
  if (['Z', 'z', 'UTC'].includes(text)) return 'Z';
  const [, hours, minutes = '00'] = /^([-+](?:[01]\d|2[0-3]))(?::?([0-5]\d))?$/.exec(text) ?? [];
  return hours && `${hours}:${minutes}`;
}
