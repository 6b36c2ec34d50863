// The status of a run, and how changes are reported to the application.

import { warn } from '../warn.js';

/** `starting` until the store has responded, and `degraded` while the run cannot take messages. */
export type RunStatus =
  { state: 'starting' | 'connected' | 'ended' } | { state: 'degraded'; since: Date; reason: string };

/** Notifies a listener of each status change. */
export class StatusReporter {
  readonly #mailbox: string;
  readonly #listener: (status: RunStatus) => void;
  #status: RunStatus | undefined;

  constructor(mailbox: string, listener: (status: RunStatus) => void) {
    this.#mailbox = mailbox;
    this.#listener = listener;
  }

  get isDegraded(): boolean {
    return this.#status?.state === 'degraded';
  }

  enter(state: Exclude<RunStatus['state'], 'degraded'>): void {
    if (this.#status?.state !== state) this.#report({ state });
  }

  degrade(reason: string): void {
    const previous = this.#status?.state === 'degraded' ? this.#status : undefined;
    if (previous?.reason !== reason) this.#report({ state: 'degraded', since: previous?.since ?? new Date(), reason });
  }

  #report(status: RunStatus): void {
    this.#status = status;
    try {
      this.#listener(status);
    } catch (error) {
      warn(`mailbox ${this.#mailbox}: onStatus has thrown`, error);
    }
  }
}
