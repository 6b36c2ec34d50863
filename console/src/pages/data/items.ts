// A common model of documents, values, messages, state and configuration, so that one list can show and edit them all.

import { base64Encode } from '@bufbuild/protobuf/wire';

import type { QueryExplanation } from '../../generated/meshstore/v1/storage_pb';
import { members, objectOf, typeOf } from './json';
import type { Order } from './querySyntax';

export type Content =
  | { kind: 'json' | 'text'; text: string }
  | { kind: 'bytes'; data: Uint8Array }
  /** Too large to be included in a list response. `command` is the CLI command that fetches it. */
  | { kind: 'large'; size: bigint; command: string };

export interface Item {
  key: string;
  content: Content;
  /** The revision that last wrote it. Every write is a compare-and-swap on this. */
  revision: bigint;
  version: bigint;
  updatedAtMs: bigint;
  lease?: bigint;
  /** Additional attributes, such as the sender of a message, as pairs of name and JSON text. */
  attributes?: [string, string][];
}

export interface ItemPage {
  items: Item[];
  nextCursor: string;
  explanation?: QueryExplanation;
  /** The sort order that the user has chosen. */
  order?: Order[];
}

/** A data source. `replace` and `remove` fail with `Aborted` or `NotFound` if the item has changed since it was read. */
export interface Source {
  /** The name of the list, and of its downloads. */
  name: string;
  /** The name of this source in `meshstore history`. */
  historyTarget: string;
  noun: 'document' | 'value' | 'message';
  keyName: string;
  contentName: string;
  /** Whether each member of an object gets its own column. */
  hasMemberColumns?: boolean;
  /** Side effects of a deletion, for its dialog. */
  deleteNote?: string;
  /** A hint for the dialog that creates an item. */
  createNote?: string;
  /** Creates an item and returns its key; a document's key comes from its text. Fails with `AlreadyExists` if taken. */
  create?: (text: string, key: string) => Promise<string>;
  read: (key: string) => Promise<Item>;
  replace?: (item: Item, text: string) => Promise<unknown>;
  remove: (item: Item) => Promise<unknown>;
}

/** The part of a list to read. */
export interface PageRequest {
  cursor: string;
  limit: number;
}

export const MAX_COLUMNS = 30;

/** Bytes count as text if they are UTF-8 without control characters. */
export function contentOf(data: Uint8Array): Content {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data);
    return /[^\P{Cc}\t\n\r]/u.test(text) ? { kind: 'bytes', data } : { kind: 'text', text };
  } catch {
    return { kind: 'bytes', data };
  }
}

function contentJson(content: Content): string {
  if (content.kind === 'bytes') return objectOf([['base64', `"${base64Encode(content.data)}"`]]);
  if (content.kind === 'large') return objectOf([['bytes_left_out', String(content.size)]]);
  return content.kind === 'json' ? content.text.trim() : JSON.stringify(content.text);
}

/** An item as a JSON object, for a download. */
export function itemJson({ noun }: Source, { key, attributes = [], content }: Item): string {
  if (noun === 'document') return contentJson(content);
  const keyName = noun === 'message' ? 'id' : 'key';
  const contentName = noun === 'message' ? 'content' : 'value';
  return objectOf([[keyName, JSON.stringify(key)], ...attributes, [contentName, contentJson(content)]]);
}

export interface GridColumn {
  title: string;
  part: 'key' | 'attribute' | 'member' | 'content';
  /** The JSON text in a row; `undefined` if the item has none. */
  json: (row: number) => string | undefined;
}

/** The columns of the table. Members come in the order in which they first appear. */
export function gridColumns(source: Source, items: Item[]): GridColumn[] {
  const spread = items.map(({ content }) => {
    const isObject = source.hasMemberColumns && content.kind === 'json' && typeOf(content.text) === 'object';
    return isObject ? members(content.text) : undefined;
  });
  const names = new Set(spread.flatMap((row) => [...(row?.keys() ?? [])]));
  if (source.noun === 'document') names.delete(source.keyName);
  const key: GridColumn = { title: source.keyName, part: 'key', json: (row) => JSON.stringify(items[row]?.key) };
  const attributeRows = items.map((item) => new Map(item.attributes));
  const attributes = [...new Set(attributeRows.flatMap((row) => [...row.keys()]))].map((title): GridColumn => {
    return { title, part: 'attribute', json: (row) => attributeRows[row]?.get(title) };
  });
  const inner = [...names].map((title): GridColumn => ({
    title,
    part: 'member',
    json: (row) => spread[row]?.get(title),
  }));
  const whole: GridColumn = {
    title: source.contentName,
    part: 'content',
    json: (row) => (spread[row] ? undefined : items[row] && contentJson(items[row].content)),
  };
  return [key, ...attributes, ...inner, ...(spread.includes(undefined) ? [whole] : [])];
}
