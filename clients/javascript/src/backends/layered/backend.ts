// The storage contract on top of a `Database`. From the bottom up:
//
//   records/          snapshots of one revision, drafts of changes, and the undo log
//   table, tables     namespaces and their values, as records
//   calls/            what each call of the API means
//   writer            commits writes; `transactions` and `sweeper` go through it
//
// There are no indexes, older versions, watches, collections or mailboxes.

import { create, isMessage, type DescMethodUnary, type Message } from '@bufbuild/protobuf';

import { PAGE_LIMIT, type Abilities, type Backend, type CallControl } from '../../backend.js';
import { refused, ViewTooOld } from '../../errors.js';
import * as v1 from '../../generated/meshstore/v1/storage_pb.js';
import { batched } from './batching.js';
import { callOf, type Call } from './calls/call.js';
import type { Bounds } from './calls/handlers.js';
import { revisionOf, type Database, type Properties } from './database.js';
import { Deadline } from './deadline.js';
import { withOwnErrors } from './failures.js';
import { Snapshots, type Workspace } from './records/snapshot.js';
import { Sweeper } from './sweeper.js';
import { namespaceKeys, Tables } from './tables.js';
import { Transactions } from './transactions.js';
import { Writer } from './writer.js';

interface Settings extends Bounds {
  deadlineMs: number;
  /** Strings that are redacted from error messages. */
  secrets: readonly string[];
}

export class LayeredBackend implements Backend {
  readonly name: string;
  readonly abilities: Abilities;
  readonly pageLimit: number;
  readonly #database: Database;
  readonly #settings: Settings;
  readonly #snapshots: Snapshots;
  readonly #writer: Writer;
  readonly #transactions: Transactions;
  readonly #sweeper: Sweeper;

  private constructor(database: Database, settings: Settings & Properties) {
    this.name = database.name;
    this.abilities = {
      indexes: false,
      history: false,
      watch: false,
      collections: false,
      mailboxes: false,
      locks: false,
      durable: settings.isDurable,
    };
    this.pageLimit = settings.isBounded ? PAGE_LIMIT : 2 ** 32 - 1;
    this.#database = database;
    this.#settings = settings;
    this.#snapshots = new Snapshots(database);
    this.#writer = new Writer(database, this.#snapshots, settings.maxLogBytes);
    this.#transactions = new Transactions(this.#snapshots, this.#writer);
    this.#sweeper = new Sweeper(database, this.#writer, settings.deadlineMs);
  }

  static async open(given: Database, settings: Settings): Promise<LayeredBackend> {
    const translated = withOwnErrors(given, settings.secrets);
    const database = { ...translated, get: batched((keys) => translated.get(keys)) };
    try {
      const properties = await database.open();
      // Reject an unknown format before the sweeper touches the data.
      revisionOf((await database.get([])).head);
      return new LayeredBackend(database, { ...settings, ...properties });
    } catch (error) {
      await database.close().catch(() => undefined);
      throw error;
    }
  }

  async call(method: DescMethodUnary, request: Message, { transactionId, signal }: CallControl = {}): Promise<Message> {
    const { deadlineMs } = this.#settings;
    const call = callOf(method, request, this.#settings);
    const dispatch = (deadline: Deadline): Promise<object> => {
      if (!call) return this.#controlTransaction(method, request, deadline);
      if (transactionId !== undefined) return this.#transactions.call(transactionId, call, deadline);
      return call.isWrite ? this.#write(call, deadline) : deadline.retry(() => this.#read(call, deadline));
    };
    const response = await Deadline.run(deadlineMs, dispatch, signal);
    // The call has succeeded. What cannot be removed now is left to the next sweep.
    if (call?.leavesGarbage) await Deadline.run(deadlineMs, () => this.#sweeper.removeGarbage()).catch(() => undefined);
    return create(method.output, { ...response });
  }

  async close(): Promise<void> {
    await this.#sweeper.stop();
    await this.#database.close();
  }

  async #controlTransaction(method: DescMethodUnary, request: Message, deadline: Deadline): Promise<object> {
    const transactions = this.#transactions;
    if (isMessage(request, v1.BeginTransactionRequestSchema)) return transactions.begin(request, deadline);
    if (isMessage(request, v1.CommitTransactionRequestSchema))
      return transactions.commit(request.transaction, deadline);
    if (isMessage(request, v1.RollbackTransactionRequestSchema)) return transactions.rollback(request.transaction);
    throw refused(`the backend ${this.name} does not support ${method.name}`);
  }

  async #write({ work, footprint, makesRoom }: Call, deadline: Deadline): Promise<object> {
    const { result, revision } = await this.#writer.write({ work, footprints: [footprint], makesRoom, deadline });
    return { ...result, revision };
  }

  async #read(call: Call, deadline: Deadline): Promise<object> {
    const read = async (workspace: Workspace): Promise<object> => {
      const response = await call.work(new Tables({ ...workspace, revision: workspace.snapshot.revision, deadline }));
      if ('nextCursor' in response && response.nextCursor) this.#snapshots.keep(workspace.snapshot);
      return response;
    };
    if (call.cursor) return read(this.#snapshots.at(call.cursor.head, call.cursor.nowMs));
    if (call.revision !== undefined) return read(await this.#snapshots.atRevision(call.revision));
    for (;;) {
      try {
        return await read(await this.#snapshots.newest(namespaceKeys([call.footprint])));
      } catch (error) {
        // The namespace was cleared meanwhile.
        if (!(error instanceof ViewTooOld)) throw error;
        deadline.check();
      }
    }
  }
}
