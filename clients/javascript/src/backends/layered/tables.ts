// The namespaces of a store, as one call sees them.

import { notFound } from '../../errors.js';
import { Draft } from './records/draft.js';
import { compareTexts, NAMESPACES, withPrefix } from './records/layout.js';
import { scan } from './records/view.js';
import { DEFAULT_NAMESPACE, Table, type CallContext } from './table.js';

/** The data that a call accesses: some keys of a namespace, a whole namespace, or (if none is set) all namespaces. */
export interface Footprint {
  namespace?: string;
  keys?: string[];
}

export type Work<R> = (tables: Tables) => Promise<R>;

export class Tables {
  readonly context: CallContext;
  readonly #opened = new Map<string, Table>();

  constructor(context: CallContext) {
    this.context = context;
  }

  /** Runs work, and adds its changes to the draft of the context. Work that throws changes nothing. */
  static async run<R>(context: CallContext, work: Work<R>): Promise<{ result: R; hasChanged: boolean }> {
    const draft = new Draft(context.draft);
    const tables = new Tables({ ...context, draft });
    const result = await work(tables);
    for (const table of tables.#opened.values()) table.save();
    context.draft.absorb(draft);
    return { result, hasChanged: draft.changes.size > 0 };
  }

  /** A namespace, which is empty if it does not exist. */
  async table(name: string): Promise<Table> {
    let table = this.#opened.get(name);
    if (!table) {
      const [stored] = await this.context.draft.get([NAMESPACES + name]);
      table = new Table(this.context, name, stored);
      this.#opened.set(name, table);
    }
    return table;
  }

  async existing(name: string): Promise<Table> {
    const table = await this.table(name);
    if (!table.exists) throw notFound('namespace', name);
    return table;
  }

  /** The names of all namespaces, in order. */
  async names(): Promise<string[]> {
    const names = new Set([DEFAULT_NAMESPACE]);
    for await (const keys of scan(this.context.draft, withPrefix(NAMESPACES))) {
      for (const key of keys) names.add(key.slice(NAMESPACES.length));
    }
    return [...names].toSorted(compareTexts);
  }

  /** Opens the named namespaces, or all of them if `names` is omitted. */
  async tables(names?: string[]): Promise<Table[]> {
    const wanted = names ?? (await this.names());
    await this.context.draft.prefetch(wanted.map((name) => NAMESPACES + name));
    return Promise.all(wanted.map((name) => this.table(name)));
  }

  /** Prefetches the records that several calls will need, in batched requests. */
  async prefetch(footprints: Footprint[]): Promise<void> {
    await this.context.draft.prefetch(namespaceKeys(footprints));
    const recordKeys: string[][] = [];
    for (const { namespace, keys } of footprints) {
      if (namespace === undefined || !keys) continue;
      const table = await this.table(namespace);
      recordKeys.push(keys.map((key) => table.recordKey(key)));
    }
    await this.context.draft.prefetch(recordKeys.flat());
  }
}

export function namespaceKeys(footprints: Footprint[]): string[] {
  return [...new Set(footprints.flatMap(({ namespace }) => (namespace === undefined ? [] : [NAMESPACES + namespace])))];
}
