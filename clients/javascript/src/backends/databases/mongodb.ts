// A store in one MongoDB collection. A standalone server has no transactions, and changes only one document atomically.
// So a commit has three steps, on replica sets too:
//
// 1. Stage: insert the new records as `pending` documents, which reads ignore.
// 2. Decide: swap the head, and list the changed keys in its `unfinished` field. This is the commit point.
// 3. Finish: delete the old documents of these keys, publish the pending ones, and remove `unfinished`.
//
// A process that finds `unfinished` set finishes that commit before using its head, so a process may crash at any
// point. Finishing only deletes documents of earlier revisions and inserts none, so it is harmless if a process that
// was paused repeats it much later.

import type * as mongodb from 'mongodb';

import { Unavailable, type MeshstoreError } from '../../errors.js';
import {
  EMPTY_HEAD,
  foreignData,
  revisionOf,
  splitChanges,
  type Changes,
  type Commit,
  type Database,
  type Head,
  type Properties,
  type Range,
  type Reading,
} from '../layered/database.js';
import { loadDriver, refusalOf, type Reason, type ServerSettings } from './server.js';

const HEAD_ID = 'meshstore-head';
/** The `msg` in the `hello` response of a sharded cluster's router. */
const ROUTER = 'isdbgrid';
const DUPLICATE_KEY = 11_000;
/** Matched by message, because the error code, BadValue, has many other causes. */
const MISSING_INDEX = /hint provided does not correspond to an existing index/;
/** Unauthorized, AuthenticationFailed, InvalidNamespace, DocumentValidationFailure, the errors of Atlas, and OutOfDiskSpace. */
const REASONS: Record<string, Reason> = {
  13: 'permission',
  18: 'credentials',
  73: 'other',
  121: 'other',
  8_000: 'other',
  14_031: 'full',
};

interface HeadDocument {
  _id: string;
  head: Head;
  /** The revision of the documents of the last commit. */
  revision: number;
  /** The keys that the last commit changes, until it is finished. */
  unfinished?: string[];
  helpers?: number;
}

interface RecordDocument {
  _id: string;
  key: string;
  value: mongodb.Binary;
  revision: number;
  /** The head of the commit that staged this document. Removed when the document is published. */
  pending?: Head;
}

const PUBLISHED = { pending: { $exists: false } };
const BY_KEY = { key: 1 } as const;
const MAY_BE_LOST = { writeConcern: { w: 1, journal: false } };

export class MongoDb implements Database {
  readonly name = 'mongodb';
  readonly #driver = loadDriver<typeof mongodb>(this.name, 'mongodb');
  readonly #client: mongodb.MongoClient;
  readonly #collectionName: string;
  #isStandalone = false;
  #isOpen = false;
  /** The last head that this process knows to be finished. */
  #finished: Head | undefined;
  readonly #finishing = new Map<Head, Promise<void>>();

  constructor({ url, name, timeoutMs }: ServerSettings) {
    this.#client = new this.#driver.MongoClient(url, {
      serverSelectionTimeoutMS: timeoutMs,
      connectTimeoutMS: timeoutMs,
      socketTimeoutMS: timeoutMs,
      retryWrites: false,
      retryReads: false,
    });
    this.#collectionName = name;
  }

  async open(): Promise<Properties> {
    await this.#client.connect();
    const hello = await this.#client.db().command({ hello: 1 });
    this.#isStandalone = hello['setName'] === undefined && hello['msg'] !== ROUTER;
    if (!(await this.#heads.findOne({}, { projection: { _id: 1 } }))) await this.#createHead();
    await this.#readHead();
    await this.#records.createIndexes([{ key: BY_KEY }, { key: { pending: 1 }, sparse: true }]);
    this.#isOpen = true;
    return { isDurable: true };
  }

  async get(keys: string[]): Promise<Reading> {
    const before = this.#finished;
    const documents =
      keys.length > 0
        ? await this.#records
            .find({ key: { $in: keys }, ...PUBLISHED }, { hint: BY_KEY, batchSize: keys.length + 1 })
            .toArray()
        : [];
    const { head, nowMs } = await this.#readHead();
    const found = new Map(documents.map(({ key, value }) => [key, value.value()]));
    return { values: keys.map((key) => found.get(key)), head, isExact: head === before, nowMs };
  }

  async keys({ from, to }: Range, limit: number): Promise<string[]> {
    const options = { projection: { key: 1 }, sort: BY_KEY, hint: BY_KEY, limit, batchSize: limit };
    const documents = await this.#records.find({ key: { $gte: from, $lt: to }, ...PUBLISHED }, options).toArray();
    return documents.map(({ key }) => key);
  }

  async commit({ parent, head, changes }: Commit): Promise<boolean> {
    // All commits that race for one parent stage at the same revision, so the winner can delete what the others leave behind.
    const revision = Number(revisionOf(parent)) + 1;
    await this.#records.insertMany(
      splitChanges(changes).puts.map(({ key, value }, position) => ({
        _id: `${head}:${position}`,
        key,
        value: new this.#driver.Binary(value),
        revision,
        pending: head,
      })),
    );
    const unfinished = [...changes.keys()];
    const swap = await this.#heads.replaceOne({ _id: HEAD_ID, head: parent }, { head, revision, unfinished });
    const isMade = swap.matchedCount === 1;
    const rest = isMade
      ? this.#once(head, () => this.#finish({ head, revision, unfinished }))
      : this.#records.deleteMany({ pending: head });
    // The outcome is already known. If the cleanup fails, the next read or commit completes it.
    await rest.catch(() => undefined);
    return isMade;
  }

  async write(changes: Changes): Promise<void> {
    const { puts, deletions } = splitChanges(changes);
    if (deletions.length > 0) await this.#records.deleteMany({ key: { $in: deletions } }, MAY_BE_LOST);
    for (const { key, value } of puts) {
      const document = { key, value: new this.#driver.Binary(value), revision: 0 };
      await this.#records.replaceOne({ _id: key }, document, { ...MAY_BE_LOST, upsert: true });
    }
  }

  refusal(error: unknown): MeshstoreError | undefined {
    if (!(error instanceof this.#driver.MongoServerError) || error instanceof this.#driver.MongoWriteConcernError)
      return undefined;
    if (MISSING_INDEX.test(error.message)) {
      return new Unavailable(
        `unavailable: the index key_1 of the collection ${this.#collectionName} was dropped; open the store again to rebuild it`,
      );
    }
    const reason = /requires authentication|bad auth/.test(error.message) ? 'credentials' : REASONS[error.code ?? ''];
    return reason && refusalOf(this.name, reason);
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  get #heads(): mongodb.Collection<HeadDocument> {
    return this.#collection();
  }

  get #records(): mongodb.Collection<RecordDocument> {
    return this.#collection();
  }

  /** Overrides the URL's settings: each commit step must be durable before the next starts, and visible to reads. */
  #collection<D extends mongodb.Document>(): mongodb.Collection<D> {
    return this.#client.db().collection(this.#collectionName, {
      // With `w: 'majority'`, a standalone server responds without waiting for its journal.
      writeConcern: { w: this.#isStandalone ? 1 : 'majority', journal: true },
      readConcern: { level: 'local' },
      readPreference: 'primary',
    });
  }

  async #createHead(): Promise<void> {
    const name = this.#collectionName;
    // An empty collection with a collation, a validator or a cap was prepared for something else.
    const [existing] = await this.#client.db().listCollections({ name }, { nameOnly: false }).toArray();
    if (Object.keys(existing?.options ?? {}).length > 0) throw foreignData(`the collection ${name}`);
    try {
      await this.#heads.insertOne({ _id: HEAD_ID, head: EMPTY_HEAD, revision: 0 });
    } catch (error) {
      if (!(error instanceof this.#driver.MongoServerError && error.code === DUPLICATE_KEY)) throw error;
    }
  }

  async #readHead(): Promise<{ head: Head; nowMs: bigint }> {
    type Projected = { head: Head; isUnfinished: boolean; now: Date };
    const projection = { head: 1, isUnfinished: { $isArray: '$unfinished' }, now: '$$NOW' };
    const found = await this.#heads.findOne<Projected>({ _id: HEAD_ID }, { projection });
    if (!found) throw this.#missingHead();
    if (found.isUnfinished) await this.#once(found.head, () => this.#help(found.head));
    this.#finished = found.head;
    return { head: found.head, nowMs: BigInt(found.now.getTime()) };
  }

  #missingHead(): Unavailable {
    const collection = `the collection ${this.#collectionName}`;
    if (!this.#isOpen) return foreignData(collection);
    return new Unavailable(
      `unavailable: ${collection} was dropped, or its documents were deleted; ` +
        'restore it from a backup, or drop it and open the store again to start with an empty one',
    );
  }

  /** Deduplicates concurrent attempts in this process to finish the same commit. */
  #once(head: Head, finish: () => Promise<void>): Promise<void> {
    const finishing = this.#finishing.get(head) ?? finish().finally(() => this.#finishing.delete(head));
    this.#finishing.set(head, finishing);
    return finishing;
  }

  async #help(head: Head): Promise<void> {
    // A read may return a head swap that is not yet durable. Once this write is acknowledged, the swap is durable.
    const filter = { _id: HEAD_ID, head, unfinished: { $exists: true } };
    const decided = await this.#heads.findOneAndUpdate(filter, { $inc: { helpers: 1 } });
    if (decided) await this.#finish(decided);
  }

  async #finish({ head, revision, unfinished = [] }: Omit<HeadDocument, '_id'>): Promise<void> {
    await this.#records.bulkWrite([
      { deleteMany: { filter: { key: { $in: unfinished }, revision: { $lt: revision } } } },
      { deleteMany: { filter: { pending: { $gt: '', $ne: head }, revision: { $lte: revision } } } },
      { updateMany: { filter: { pending: head }, update: { $unset: { pending: true } } } },
    ]);
    // Readers trust the documents once `unfinished` is gone, so it is removed only after they are journaled.
    await this.#heads.updateOne({ _id: HEAD_ID, head }, { $unset: { unfinished: true } }, MAY_BE_LOST);
    this.#finished = head;
  }
}
