// Reads the documents of a file, and inserts them part by part.

import { Code, ConnectError } from '@connectrpc/connect';

import { count, pluralize } from '../../format';
import type { InsertResult } from '../../generated/meshstore/v1/broker_pb';
import { declaredTypes } from './csv/column';
import { decode } from './csv/encoding';
import type { ReadOptions } from './csv/options';
import { readSheet, toDocuments } from './csv/read';
import { parseDocuments, type Located } from './mongosh';
import { refuse } from './refuse';

const PART_DOCUMENTS = 1_000;
const PART_BYTES = 1 << 20;

export interface ParsedFile {
  isJson: boolean;
  /** None if there is an error. */
  documents: Located[];
  /** The names of the columns, if the header could be read. */
  titles: string[];
  /** What was assumed, for the user to check. */
  notes: string[];
  error?: string;
}

export function parseFile(name: string, bytes: Uint8Array, schemaJson: string, options: ReadOptions): ParsedFile {
  const file: ParsedFile = { isJson: /\.(jsonl?|ndjson)$/i.test(name), documents: [], titles: [], notes: [] };
  try {
    if (/\.(ya?ml|toml|xml|html?)$/i.test(name)) refuse('the file is not CSV, TSV or JSON: convert it to one of these');
    const text = decode(bytes, file.isJson ? 'utf-8' : options.encoding, file.notes);
    file.isJson ||= /^[\s[]*\{/.test(text);
    if (file.isJson) {
      file.documents = parseDocuments(text);
      if (file.documents.length === 0) refuse('the file is empty');
    } else {
      const sheet = readSheet(text, options, file.notes);
      file.titles = sheet.titles.filter(Boolean);
      file.documents = toDocuments(sheet, declaredTypes(schemaJson), options, file.notes);
    }
  } catch (thrown) {
    file.error = ConnectError.from(thrown).rawMessage;
  }
  return file;
}

type Insert = (documentsJson: string[]) => Promise<{ results: InsertResult[] }>;

/** An import under way. After a failure it goes on where it stopped, so that no acknowledged part is sent twice. */
export class Insertion {
  /** How many documents were inserted or skipped. */
  done = 0;
  /** Why documents were skipped. */
  readonly refusals: string[] = [];
  private partDocuments = PART_DOCUMENTS;

  constructor(readonly documents: Located[]) {}

  get summary(): string {
    return `${count(this.done - this.refusals.length)} of ${pluralize(this.documents.length, 'document')} imported`;
  }

  async sendNextPart(insert: Insert): Promise<void> {
    const candidates = this.documents.slice(this.done, this.done + this.partDocuments);
    const encoder = new TextEncoder();
    let bytes = 0;
    const part = candidates.filter(({ json }, index) => {
      bytes += encoder.encode(json).length;
      return index === 0 || bytes <= PART_BYTES;
    });
    await this.send(part, insert);
  }

  private async send(part: Located[], insert: Insert): Promise<void> {
    try {
      const { results } = await insert(part.map(({ json }) => json));
      this.refusals.push(
        ...results.flatMap(({ error }, index) => (error ? `line ${part[index]?.line}: ${error}` : [])),
      );
      this.done += part.length;
    } catch (thrown) {
      const { code, rawMessage } = ConnectError.from(thrown);
      // With their index entries the documents may be too much for one transaction.
      const isTooLarge = code === Code.InvalidArgument && /^invalid (documents|transaction):/.test(rawMessage);
      if (isTooLarge && part.length > 1) {
        this.partDocuments = Math.ceil(part.length / 2);
        return this.sendNextPart(insert);
      }
      throw new ConnectError(
        `${this.summary}. Stopped at lines ${part[0]?.line} to ${part.at(-1)?.line}: ${rawMessage}`,
        code,
      );
    }
  }
}
