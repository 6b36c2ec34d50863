// The rules of the storage contract for keys, names, values and patterns, with the limits of a node.

import { invalid } from '../../../errors.js';
import type { StorageValue } from '../../../generated/meshstore/v1/storage_pb.js';
import { isPlainObject } from '../../../input.js';
import { mergeObjects, parseJson } from './texts.js';

/** The revision that a transaction sees on its own writes. */
export const UNCOMMITTED = 2n ** 64n - 1n;
/** The maximum size of the writes in one batch or transaction. */
export const BATCH_BYTES = 4 << 20;

const LONGEST_TTL_MS = 315_360_000_000n;
const KEY_BYTES = 1_024;
const NAME_BYTES = 255;
const VALUE_BYTES = 1 << 20;
const METADATA_BYTES = 64 << 10;
/** The per-value overhead that counts towards a namespace's size, in addition to key and content. */
const OVERHEAD_BYTES = 64;

const encoder = new TextEncoder();

export function checkKey(key: string): void {
  if (key.trim() === '') throw invalid('key', 'must not be empty or blank');
  checkSize('key', key, KEY_BYTES);
}

export function checkName(name: string): void {
  checkSize('namespace', name, NAME_BYTES);
  const rest = name.replace(/^principal:\/\//, '');
  if (rest.trim() === '') throw invalid('namespace', 'must not be blank');
  if (/[*\p{Cc}]/u.test(rest)) throw invalid('namespace', 'must not contain * or control characters');
  if (rest === name && /[/:]/.test(name)) {
    throw invalid('namespace', 'must not contain / or :, unless it begins with principal://');
  }
}

export function checkValue({ value }: StorageValue): void {
  checkSize('value', value.value ?? '', VALUE_BYTES);
  if (value.case === 'json') parseJson('value', value.value);
}

export function checkCount(field: string, items: unknown[], max: number): void {
  if (items.length > max) throw invalid(field, `must have at most ${max} items`);
}

/** Validates a TTL, and returns the expiry time, or 0 for none. */
export function expiryOf(ttlMs: bigint, nowMs: bigint): bigint {
  if (ttlMs > LONGEST_TTL_MS) throw invalid('ttl_ms', `must be at most ${LONGEST_TTL_MS} (10 years)`);
  return ttlMs > 0n ? nowMs + ttlMs : 0n;
}

/** Validates metadata, and merges it into the existing metadata. */
export function mergeMetadata(metadataJson: string, presentJson = '{}'): string {
  if (!isPlainObject(parseJson('metadata', metadataJson))) throw invalid('metadata', 'must be a JSON object');
  const result = presentJson === '{}' ? metadataJson : mergeObjects(presentJson, metadataJson);
  checkSize('metadata', result, METADATA_BYTES);
  return result;
}

export function storedBytes(key: string, stored: StorageValue | undefined): bigint {
  return BigInt(bytesOf(key) + bytesOf(stored?.value.value ?? '') + OVERHEAD_BYTES);
}

export function sum(numbers: bigint[]): bigint {
  return numbers.reduce((total, number) => total + number, 0n);
}

/** Splits at a separator. A backslash makes the separator, or another backslash, an ordinary character. */
export function splitEscaped(text: string, separator: string, field: string): string[] {
  const parts: string[] = [];
  let part = '';
  for (const [token, escaped] of text.matchAll(/\\(.?)|./gsu)) {
    if (escaped !== undefined && escaped !== separator && escaped !== '\\') {
      throw invalid(field, `may have a backslash only before ${separator} or another backslash`);
    }
    if (token === separator) parts.push(part);
    part = token === separator ? '' : part + (escaped ?? token);
  }
  return [...parts, part];
}

/** Compiles a pattern in which `*` matches any characters. Matching never backtracks, unlike a regular expression. */
export function compilePattern(pattern: string): { prefix: string; test: (key: string) => boolean } {
  const [first = '', ...middle] = splitEscaped(pattern || '*', '*', 'pattern');
  const last = middle.pop();
  const test = (key: string): boolean => {
    if (last === undefined) return key === first;
    let from = first.length;
    for (const part of middle) {
      const found = key.indexOf(part, from);
      if (found < 0) return false;
      from = found + part.length;
    }
    return key.startsWith(first) && key.endsWith(last) && from <= key.length - last.length;
  };
  return { prefix: first, test };
}

function checkSize(field: string, content: string | Uint8Array, maxBytes: number): void {
  if (bytesOf(content) > maxBytes) throw invalid(field, `must have at most ${maxBytes} bytes`);
}

function bytesOf(content: string | Uint8Array): number {
  return (typeof content === 'string' ? encoder.encode(content) : content).length;
}
