// What all calls of a handle share: the store, the transaction, the signals, the lock, and how JSON is read.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from '@bufbuild/protobuf';

import type { CallContext, Connection } from './backend.js';
import { refused } from './errors.js';
import { flag, headerValue, members, oneOf, signal, type Check, type Checked } from './input.js';
import type { Options } from './options.js';
import { parser, type Parse } from './results.js';
import { serializable } from './serializable.js';
import type { Snapshot } from './snapshot.js';
import { hasForeignSpelling } from './spellings.js';
import type { Abortable, AbortableOrIndex, Dates, ScopeOptions } from './types.js';
import type { Signals } from './waiting.js';

export const transactionId = headerValue;

const dates = oneOf<Dates>({ written: 'written', declared: 'declared', none: 'none' });

type Settings = CallContext &
  Pick<ScopeOptions, 'raw' | 'dates'> &
  Pick<Options, 'plainResults'> & {
    snapshot?: Snapshot;
    /** The service of the collections in the transactions of a mailbox's deliveries. */
    service?: string;
    /** Identifies the namespace or the collection whose values are parsed. */
    container?: string;
  };

export class Scope {
  readonly connection: Connection;
  readonly settings: Readonly<Settings>;
  readonly parse: Parse;

  constructor(connection: Connection, settings: Settings = {}) {
    this.connection = connection;
    this.settings = settings;
    const parse = parser(settings);
    this.parse = (json, typedFields) => {
      const { container, raw } = settings;
      if (container && !raw && !this.keepsSpellings && hasForeignSpelling(json, typedFields)) {
        connection.foreignSpellings.add(container);
      }
      return parse(json, typedFields);
    };
  }

  /** Whether a write must read the value that it replaces, for `keepSpellings`. */
  get keepsSpellings(): boolean {
    const { container, raw } = this.settings;
    return container !== undefined && !raw && this.connection.foreignSpellings.has(container);
  }

  get pageLimit(): number {
    return this.connection.backend.pageLimit;
  }

  get signals(): Signals {
    return this.settings.signals ?? [];
  }

  with(settings: Settings): Scope {
    return new Scope(this.connection, { ...this.settings, ...settings });
  }

  /** Checks the options of a new handle, and returns its scope. */
  forHandle(options: ScopeOptions): Scope {
    const { scope, ...settings } = this.forCall(options, { transactionId, raw: flag, dates });
    return scope.with(settings);
  }

  /** Validates the options of a call. Every call also accepts a `signal`, which is added to the returned `scope`. */
  forCall<Checks extends Record<string, Check<unknown>>>(
    options: unknown,
    checks: Checks,
  ): Checked<Checks> & { scope: Scope } {
    const { signal: stop, ...checked } = members(options, { ...checks, signal }) as Abortable;
    const scope = stop ? this.with({ signals: [...this.signals, stop] }) : this;
    return { ...(checked as Checked<Checks>), scope };
  }

  /** The scope of a call whose only option is `signal`. */
  until(options: AbortableOrIndex): Scope {
    return typeof options === 'number' ? this : this.forCall(options, {}).scope;
  }

  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): Promise<MessageShape<O>> {
    const { connection, settings } = this;
    if (!settings.snapshot) return connection.call(method, request, settings);
    return settings.snapshot.read((read) => connection.call(method, { ...request, read }, settings));
  }

  /** Prepares a result for `JSON.stringify`, unless the store has the option `plainResults`. */
  result<const T extends object>(result: T): T {
    return this.settings.plainResults ? result : serializable(result);
  }

  /** Runs a write, including the validation of its arguments. In a transaction a failure is recorded, and blocks the commit. */
  write<R>(write: () => Promise<R>): Promise<R> {
    return this.connection.writes.trackThrowing(this.settings.transactionId, write);
  }

  /** Throws `Refused` in a transaction. */
  forbidTransaction(what: string): void {
    if (this.settings.transactionId !== undefined) throw refused(`${what} cannot be part of a transaction`);
  }
}
