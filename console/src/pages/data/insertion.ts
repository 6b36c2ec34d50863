// Inserts the documents of a file in batches, each of them once.
//
// The batches are numbered in a session. One whose response was lost is sent again under the same number, and gets its original
// outcome if it was executed.

import { Code, ConnectError } from '@connectrpc/connect';

import { count, pluralize } from '../../format';
import { BadRequestSchema, ErrorInfoSchema } from '../../generated/google/rpc/details_pb';
import { Broker } from '../../generated/meshstore/v1/broker_pb';
import { Session } from '../../generated/meshstore/v1/cluster_pb';
import { client, isTransient } from '../../shell/api';
import type { FileDocument } from './notation';

const BATCH_DOCUMENTS = 1_000;
const BATCH_BYTES = 1 << 20;
/** How long the outcome of a batch is kept. */
const SESSION_TTL_MS = 3_600_000n;

interface Batch {
  documents: FileDocument[];
  each: boolean;
  session: bigint;
  sequence: bigint;
}

/** An import in progress. After a failure it resumes where it stopped. */
export class Insertion {
  /** How many documents were inserted or skipped. */
  done = 0;
  /** Why documents were skipped. */
  readonly refusals: string[] = [];
  private batchDocuments = BATCH_DOCUMENTS;
  private session?: bigint;
  private lastSequence = 0n;
  /** The batch whose outcome is unknown. */
  private unconfirmed?: Batch;
  private sending?: Promise<void>;

  constructor(
    private readonly collection: string,
    readonly fileName: string,
    readonly documents: FileDocument[],
  ) {}

  get summary(): string {
    const perhaps = this.unconfirmed ? `, and perhaps ${count(this.unconfirmed.documents.length)} more` : '';
    const all = pluralize(this.documents.length, 'document');
    return `${count(this.done - this.refusals.length)} of ${all} imported${perhaps}`;
  }

  get isFinished(): boolean {
    return this.done === this.documents.length;
  }

  /** Whether importing the file anew could store documents twice. */
  get isPartial(): boolean {
    return !this.isFinished && (this.done > 0 || this.unconfirmed !== undefined || this.sending !== undefined);
  }

  /** With `each`, refused documents are skipped. Waits for the current batch instead, if a closed dialog has left one running. */
  sendNextBatch(each: boolean): Promise<void> {
    this.sending ??= this.send(each).finally(() => (this.sending = undefined));
    return this.sending;
  }

  /** Ends the session, which otherwise expires. */
  close(): void {
    const { session } = this;
    this.session = undefined;
    if (session === undefined) return;
    client(Session)
      .closeSession({ session })
      .catch(() => undefined);
  }

  private async send(each: boolean): Promise<void> {
    const isRepeated = this.unconfirmed !== undefined;
    const isNewSession = this.session === undefined;
    const batch = this.unconfirmed ?? (await this.nextBatch(each));
    const { documents, session, sequence } = batch;
    try {
      const { results } = await client(Broker).insert({
        collection: this.collection,
        documentsJson: documents.map(({ json }) => json),
        each: batch.each,
        // A browser or a proxy may repeat a request by itself, so none claims to be the first attempt.
        attempt: { session, sequence, answeredBelow: sequence, attempt: 2 },
      });
      this.refusals.push(
        ...results.flatMap(({ error }, index) => (error ? `line ${documents[index]?.line}: ${error}` : [])),
      );
      this.done += documents.length;
      this.unconfirmed = undefined;
    } catch (thrown) {
      const error = ConnectError.from(thrown);
      // A refusal for another reason, such as an expired login, says nothing about an earlier attempt.
      const isUnknown = isRepeated ? !refusesDocuments(error) : isTransient(error) || error.code === Code.Internal;
      this.unconfirmed = isUnknown ? batch : undefined;
      // With their index entries the documents may be too much for one transaction.
      if (isTooLarge(error) && documents.length > 1) {
        this.batchDocuments = Math.ceil(documents.length / 2);
        return this.send(each);
      }
      if (hasExpired(error) && !isRepeated && !isNewSession) {
        this.session = undefined;
        return this.send(each);
      }
      throw this.stopped(documents, error);
    }
  }

  private async nextBatch(each: boolean): Promise<Batch> {
    const candidates = this.documents.slice(this.done, this.done + this.batchDocuments);
    const encoder = new TextEncoder();
    let bytes = 0;
    const documents = candidates.filter(({ json }, index) => {
      bytes += encoder.encode(json).length;
      return index === 0 || bytes <= BATCH_BYTES;
    });
    this.session ??= (await client(Session).openSession({ ttlMs: SESSION_TTL_MS })).session;
    this.lastSequence += 1n;
    return { documents, each, session: this.session, sequence: this.lastSequence };
  }

  private stopped(documents: FileDocument[], error: ConnectError): ConnectError {
    const where = `${this.summary}. Stopped at lines ${documents[0]?.line} to ${documents.at(-1)?.line}`;
    if (!this.unconfirmed) return new ConnectError(`${where}: ${error.rawMessage}`, error.code);
    const reason = hasExpired(error)
      ? 'the cluster no longer knows whether they were stored. All or none were: look for one, and import a file with the rest'
      : `${error.rawMessage}. Import goes on from there, and stores no row twice`;
    return new ConnectError(`${where}: ${reason}`, error.code);
  }
}

function refusesDocuments(error: ConnectError): boolean {
  return error.code === Code.AlreadyExists || error.code === Code.InvalidArgument || hasReason(error, 'REFUSED');
}

function hasExpired(error: ConnectError): boolean {
  return hasReason(error, 'SESSION_EXPIRED');
}

function hasReason(error: ConnectError, wanted: string): boolean {
  return error.findDetails(ErrorInfoSchema).some(({ reason }) => reason === wanted);
}

function isTooLarge(error: ConnectError): boolean {
  const violations = error.findDetails(BadRequestSchema).flatMap(({ fieldViolations }) => fieldViolations);
  return violations.some(({ field }) => field === 'documents' || field === 'transaction');
}
