// CSV and the notation of mongosh. The node converts them, with the code that the CLI uses.

import { Code, ConnectError } from '@connectrpc/connect';
import { errorFromJson } from '@connectrpc/connect/protocol-connect';

import type { Collection } from '../../generated/meshstore/v1/broker_pb';
import { postToNode } from '../../shell/api';
import { jsonError } from './json';
import { storedTypes, type FieldPath, type StoredTypes } from './storedTypes';

type Call = { signal?: AbortSignal };

/** Parsing options for a table file, with the same meaning as in the CLI. Omitted options are auto-detected. */
export interface ReadOptions {
  separator?: string;
  encoding?: string;
  headerLine?: number;
  /** Line numbers, with commas between them. */
  skipLines?: string;
  keepTotals?: boolean;
  /** The cells that mean null, with commas between them. */
  nulls?: string;
  decimal?: string;
  dates?: string;
  utcOffset?: string;
  /** Column types, keyed by the column names in the header. */
  types?: Map<string, string | undefined>;
}

export interface ImportSource {
  file: File;
  collection: Collection;
  options: ReadOptions;
}

export interface FileDocument {
  line: number;
  json: string;
}

export interface ParsedFile {
  isTable: boolean;
  /** The names of the columns, if the header could be read. */
  titles: string[];
  /** The fields whose types depend on the stored documents. */
  undeclaredFields: FieldPath[];
  /** The total number of documents in the file. */
  count: number;
  /** Empty if there is an error. */
  documents: FileDocument[];
  /** How the file was read, where that is not obvious. */
  notes: string[];
  error: string | null;
}

async function convert(conversion: string, parameters: object, content: BlobPart[], call: Call): Promise<Response> {
  const body = new Blob([JSON.stringify(parameters), '\n', ...content]);
  const response = await postToNode(`/console/${conversion}`, { body, signal: call.signal });
  if (response.ok) return response;
  const fromProxy =
    response.status === 413
      ? new ConnectError('the proxy in front of the node refuses a request of this size', Code.InvalidArgument)
      : new ConnectError(`the proxy in front of the node responds with status ${response.status}`, Code.Unavailable);
  throw errorFromJson(await response.json().catch(() => null), undefined, fromProxy);
}

/** Converts mongosh syntax to JSON. Blank text is unchanged. `field` names the text in errors, such as `filter`. */
export async function toJson(field: string, text: string, call: Call = {}): Promise<string> {
  if (!text.trim() || !jsonError(text)) return text;
  return (await convert('mongosh', { field }, [text], call)).text();
}

/** Validates a whole file, and returns its documents, or only the first `limit` of them. */
export async function parseFile(source: ImportSource, call: Call, limit?: number): Promise<ParsedFile> {
  const parsed = await parseWith({}, source, call, limit);
  const stored = await storedTypes(source.collection.name, parsed.undeclaredFields, call);
  return Object.keys(stored).length > 0 ? parseWith(stored, source, call, limit) : parsed;
}

function listOf(typed = ''): string[] {
  return typed.split(',').flatMap((item) => item.trim() || []);
}

async function parseWith(stored: StoredTypes, source: ImportSource, call: Call, limit?: number): Promise<ParsedFile> {
  const { file, collection, options } = source;
  const parameters = {
    ...options,
    skipLines: listOf(options.skipLines),
    nulls: listOf(options.nulls),
    types: [...(options.types ?? [])].flatMap(([title, type]) => (type ? `${title}=${type}` : [])),
    fileName: file.name,
    schemaJson: collection.schemaJson,
    storedTypes: stored,
    limit,
  };
  const response = await convert('import', parameters, [file], call);
  const [summary = '', ...documents] = (await response.text()).trimEnd().split('\n');
  return { ...(JSON.parse(summary) as ParsedFile), documents: documents.map((line) => JSON.parse(line)) };
}

/**
 * Converts JSON objects to a table that is safe to open in a spreadsheet. With semicolons as the separator, numbers
 * have a decimal comma.
 */
export async function toTable(objects: string[], separator: string, call: Call): Promise<Blob> {
  const lines = objects.map((json) => `${json.replace(/[\r\n]/g, ' ')}\n`);
  return (await convert('export', { separator }, [lines.join('')], call)).blob();
}
