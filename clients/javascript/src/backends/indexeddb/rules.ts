// The rules of the storage contract for keys, names, values and patterns, with the limits of a node.

import { invalid } from '../../errors.js';
import type { StorageValue } from '../../generated/meshstore/v1/storage_pb.js';
import { isPlainObject } from '../../input.js';

const KEY_BYTES = 1_024;
const NAME_BYTES = 255;
const VALUE_BYTES = 1 << 20;
const METADATA_BYTES = 64 << 10;
/** What each value counts in the size of its namespace, besides key and content. */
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
  if (/[/:*\p{Cc}]/u.test(rest)) {
    throw invalid('namespace', 'must not contain / : * or control characters, except in the form principal://{id}');
  }
}

export function checkValue({ value }: StorageValue): void {
  checkSize('value', value.value ?? '', VALUE_BYTES);
  if (value.case === 'json') parseJson('value', value.value);
}

export function checkCount(field: string, items: unknown[], { min, max }: { min: number; max: number }): void {
  if (items.length < min || items.length > max) throw invalid(field, `must have ${min} to ${max} items`);
}

/** Checks metadata, and merges it into what is there. */
export function mergeMetadata(metadataJson: string, presentJson = '{}'): string {
  const metadata = parseJson('metadata', metadataJson);
  if (!isPlainObject(metadata)) throw invalid('metadata', 'must be a JSON object');
  const result = presentJson === '{}' ? metadataJson : JSON.stringify({ ...JSON.parse(presentJson), ...metadata });
  checkSize('metadata', result, METADATA_BYTES);
  return result;
}

export function parseJson(field: string, json: string): unknown {
  try {
    return JSON.parse(json);
  } catch {
    throw invalid(field, 'must be one JSON value');
  }
}

export function storedBytes(key: string, stored: StorageValue | undefined): bigint {
  return BigInt(bytesOf(key) + bytesOf(stored?.value.value ?? '') + OVERHEAD_BYTES);
}

/** Compares by code points, which is the order of the bytes in UTF-8. `<` compares by UTF-16 units, which is another. */
export function compareTexts(left: string, right: string): number {
  for (let index = 0; index < left.length && index < right.length; index += 1) {
    if (left[index] !== right[index]) return (left.codePointAt(index) ?? 0) - (right.codePointAt(index) ?? 0);
  }
  return left.length - right.length;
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

/** The test for a pattern in which `*` stands for any characters. It never backtracks, unlike a regular expression. */
export function matcher(pattern: string): (key: string) => boolean {
  const [first = '', ...middle] = splitEscaped(pattern || '*', '*', 'pattern');
  const last = middle.pop();
  return (key) => {
    if (last === undefined) return key === first;
    let from = first.length;
    for (const part of middle) {
      const found = key.indexOf(part, from);
      if (found < 0) return false;
      from = found + part.length;
    }
    return key.startsWith(first) && key.endsWith(last) && from <= key.length - last.length;
  };
}

function checkSize(field: string, content: string | Uint8Array, maxBytes: number): void {
  if (bytesOf(content) > maxBytes) throw invalid(field, `must have at most ${maxBytes} bytes`);
}

function bytesOf(content: string | Uint8Array): number {
  return (typeof content === 'string' ? encoder.encode(content) : content).length;
}
