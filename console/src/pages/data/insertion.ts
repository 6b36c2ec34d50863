// Inserts the documents of a file in batches.

import { ConnectError } from '@connectrpc/connect';

import { count, pluralize } from '../../format';
import { BadRequestSchema } from '../../generated/google/rpc/details_pb';
import type { InsertResult } from '../../generated/meshstore/v1/broker_pb';
import type { FileDocument } from './notation';

const PART_DOCUMENTS = 1_000;
const PART_BYTES = 1 << 20;

type Insert = (documentsJson: string[]) => Promise<{ results: InsertResult[] }>;

/** An import in progress. After a failure it resumes where it stopped, so no acknowledged batch is sent twice. */
export class Insertion {
  /** How many documents were inserted or skipped. */
  done = 0;
  /** Why documents were skipped. */
  readonly refusals: string[] = [];
  private partDocuments = PART_DOCUMENTS;

  constructor(readonly documents: FileDocument[]) {}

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

  private async send(part: FileDocument[], insert: Insert): Promise<void> {
    try {
      const { results } = await insert(part.map(({ json }) => json));
      this.refusals.push(
        ...results.flatMap(({ error }, index) => (error ? `line ${part[index]?.line}: ${error}` : [])),
      );
      this.done += part.length;
    } catch (thrown) {
      const error = ConnectError.from(thrown);
      // With their index entries the documents may be too much for one transaction.
      if (isTooLarge(error) && part.length > 1) {
        this.partDocuments = Math.ceil(part.length / 2);
        return this.sendNextPart(insert);
      }
      throw new ConnectError(
        `${this.summary}. Stopped at lines ${part[0]?.line} to ${part.at(-1)?.line}: ${error.rawMessage}`,
        error.code,
      );
    }
  }
}

function isTooLarge(error: ConnectError): boolean {
  const violations = error.findDetails(BadRequestSchema).flatMap(({ fieldViolations }) => fieldViolations);
  return violations.some(({ field }) => field === 'documents' || field === 'transaction');
}
