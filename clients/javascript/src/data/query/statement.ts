// The base of all builders. Methods mutate and return the builder, and the statement runs each time it is awaited.

import { members, signal } from '../../input.js';
import type { Session } from '../run/session.js';
import { NO_SQL, unsupported } from '../unsupported.js';

export abstract class Statement<Result> implements Promise<Result> {
  readonly [Symbol.toStringTag] = 'Statement';
  readonly #session: Session;

  readonly toSQL = unsupported('toSQL', NO_SQL);
  readonly prepare = unsupported('prepare', 'write a function that returns the statement');

  /** @internal */
  constructor(session: Session) {
    this.#session = session;
  }

  async execute(options: { signal?: AbortSignal } = {}): Promise<Result> {
    try {
      return (await this.#session.statement(this.compile(), members(options, { signal }).signal)) as Result;
    } catch (error) {
      // A statement that fails validation also fails the transaction, although it never reached the store.
      this.#session.fail(error);
      throw error;
    }
  }

  // oxlint-disable-next-line unicorn/no-thenable -- Awaiting a statement runs it.
  then<Fulfilled = Result, Rejected = never>(
    onFulfilled?: ((result: Result) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((error: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    return this.execute().then(onFulfilled, onRejected);
  }

  catch<Rejected = never>(
    onRejected?: ((error: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Result | Rejected> {
    return this.execute().catch(onRejected);
  }

  finally(onFinally?: (() => void) | null): Promise<Result> {
    return this.execute().finally(onFinally);
  }

  /** Returns the statement unchanged: every statement can already be built dynamically. */
  $dynamic(): this {
    return this;
  }

  /** @internal Validates the statement in its current state, and returns a function that executes it. */
  protected abstract compile(): (session: Session) => Promise<unknown>;
}
