// An interactive transaction. It is optimistic and local to this process: its calls run on a private draft. The commit
// checks that the data they depended on is unchanged, and replays the writes on the newest data as a single write.

import { invalid, TransactionAborted, ViewTooOld } from '../../errors.js';
import type { Call } from './calls/call.js';
import { BATCH_BYTES, UNCOMMITTED } from './calls/rules.js';
import type { Deadline } from './deadline.js';
import { Draft } from './records/draft.js';
import type { Snapshots, Workspace } from './records/snapshot.js';
import type { CallContext } from './table.js';
import { Tables, type Footprint } from './tables.js';
import type { Writer } from './writer.js';

/** For each item that a call accesses, keyed by its name in errors: a string that changes whenever the item does. */
type Fingerprints = Map<string, string>;

export class Transaction {
  readonly #snapshots: Snapshots;
  readonly #isSerializable: boolean;
  /** The committed data that the transaction reads. `#draft` holds its own changes on top of that. */
  #base: Workspace;
  #draft: Draft;
  readonly #writes: Call[] = [];
  readonly #dependencies: { footprint: Footprint; fingerprints: Fingerprints }[] = [];

  constructor(snapshots: Snapshots, base: Workspace, { isSerializable }: { isSerializable: boolean }) {
    this.#snapshots = snapshots;
    this.#isSerializable = isSerializable;
    this.#base = base;
    this.#draft = new Draft(base.draft);
  }

  async call(call: Call, deadline: Deadline): Promise<object> {
    try {
      return await deadline.retry(() => this.#attempt(call, deadline));
    } catch (error) {
      throw error instanceof ViewTooOld ? aborted('the data that it reads was cleared, or is no longer kept') : error;
    }
  }

  /** Commits the transaction, and returns the revision of its writes. */
  async commit(writer: Writer, deadline: Deadline): Promise<bigint> {
    if (this.#writes.length === 0) return this.#base.snapshot.revision;
    const { revision } = await writer.write({
      work: ({ context }) => this.#replay(context),
      footprints: this.#footprints,
      makesRoom: this.#writes.every((write) => write.makesRoom),
      deadline,
    });
    return revision;
  }

  get #footprints(): Footprint[] {
    return [...this.#dependencies, ...this.#writes].map(({ footprint }) => footprint);
  }

  async #attempt(call: Call, deadline: Deadline): Promise<object> {
    const { footprint } = call;
    if (!this.#isSerializable) await this.#refresh(footprint, deadline);
    const context = { ...this.#base, revision: UNCOMMITTED, deadline };
    const fingerprints = await fingerprintsOf(context, footprint);
    // Record the dependency before running the call, since even a failed call reveals something about the data.
    if (this.#isSerializable ? !call.isBlind : call.isConditional) this.#dependencies.push({ footprint, fingerprints });
    const draft = new Draft(this.#draft);
    const { result } = await Tables.run({ ...context, draft }, call.work);
    if (!call.isWrite) return result;
    deadline.check();
    if (this.#draft.bytes + draft.bytes > BATCH_BYTES) {
      throw invalid('transaction', `must write at most ${BATCH_BYTES} bytes`);
    }
    this.#draft.absorb(draft);
    this.#writes.push(call);
    return { ...result, revision: this.#base.snapshot.revision };
  }

  /** Rebases the transaction onto the newest snapshot if any data in `footprint` has changed. */
  async #refresh(footprint: Footprint, deadline: Deadline): Promise<void> {
    const newest = await this.#snapshots.newest();
    const context = { ...newest, revision: UNCOMMITTED, deadline };
    try {
      const seen = await fingerprintsOf({ ...context, ...this.#base }, footprint);
      if (firstChange(seen, await fingerprintsOf(context, footprint)) === undefined) return;
    } catch (error) {
      if (!(error instanceof ViewTooOld)) throw error;
    }
    await new Tables(context).prefetch(this.#footprints);
    const draft = new Draft(newest.draft);
    await this.#replay({ ...context, draft });
    this.#base = newest;
    this.#draft = draft;
  }

  async #replay(context: CallContext): Promise<void> {
    for (const { footprint, fingerprints } of this.#dependencies) {
      const changed = firstChange(fingerprints, await fingerprintsOf(context, footprint));
      if (changed !== undefined) throw aborted(`others have changed ${changed}`);
    }
    for (const write of this.#writes) await Tables.run(context, write.work);
  }
}

export function aborted(text: string): TransactionAborted {
  return new TransactionAborted(`the transaction was aborted: ${text}`, { text });
}

async function fingerprintsOf(context: CallContext, footprint: Footprint): Promise<Fingerprints> {
  const { namespace, keys } = footprint;
  const tables = new Tables(context);
  await tables.prefetch([footprint]);
  const fingerprints: Fingerprints = new Map();
  for (const table of await tables.tables(namespace === undefined ? undefined : [namespace])) {
    const location = `namespace ${table.info.name}`;
    // The count also changes when a value expires.
    if (!keys) fingerprints.set(`the ${location}`, `${table.changedRevision} ${(await table.show()).entries}`);
    for (const { entry } of await table.values(keys ?? [])) {
      fingerprints.set(
        `${entry.key} in ${location}`,
        `${entry.metadata?.modRevision} ${entry.metadata?.attributesRevision}`,
      );
    }
  }
  return fingerprints;
}

function firstChange(before: Fingerprints, now: Fingerprints): string | undefined {
  return [...before.keys(), ...now.keys()].find((name) => before.get(name) !== now.get(name));
}
