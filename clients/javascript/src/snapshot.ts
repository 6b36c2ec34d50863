// Several reads at one revision. Unlike a transaction they have no read set, so there is no limit to what they read.

import { expected } from './errors.js';
import type { ReadHeader } from './generated/meshstore/v1/common_pb.js';

export class Snapshot {
  readonly #keep: boolean;
  #revision: bigint | undefined;

  /** `keep`: whether the store keeps the revision beyond its next flush. That may evict another client's cursor. */
  constructor({ keep }: { keep: boolean }) {
    this.#keep = keep;
  }

  /**
   * Makes a read. The first one chooses the revision, so it must end before another begins. Throws `ViewTooOld` if the store no
   * longer keeps that revision.
   */
  async read<R>(call: (read: { revision?: bigint; keep: boolean }) => Promise<R>): Promise<R> {
    const response = await call({ revision: this.#revision, keep: this.#keep });
    this.#revision ??= expected((response as { header?: ReadHeader }).header).revision;
    return response;
  }
}
