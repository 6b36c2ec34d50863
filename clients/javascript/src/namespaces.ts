// Creates, changes, lists and deletes namespaces, with errors as exceptions.

import { expected } from './errors.js';
import { Storage as Service } from './generated/meshstore/v1/storage_pb.js';
import { between, flag, members, nonEmptyText, text, uint32, uint64 } from './input.js';
import { jsonObject } from './json.js';
import { allPages } from './pages.js';
import * as results from './results.js';
import type { Scope } from './scope.js';
import type { Cursor, NamespaceInfo, NamespaceSettings, Page, Status } from './types.js';

const { method } = Service;
const SETTINGS = { metadata: jsonObject, history: uint32, maxEntries: uint64, maxBytes: uint64 };

/** The namespaces of a store. Calls that change something return the revision of the change. */
export class Namespaces {
  readonly #scope: Scope;

  /** @internal */
  constructor(scope: Scope) {
    this.#scope = scope;
  }

  create(namespace: string, options: NamespaceSettings = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      const { metadata: metadataJson, ...settings } = members(options, SETTINGS);
      if (settings.history) this.#scope.connection.need('history');
      const request = { name: nonEmptyText(namespace, 'namespace'), metadataJson, settings };
      return (await this.#scope.call(method.createNamespace, request)).revision;
    });
  }

  /** Changes the settings that are given. Lower limits apply only to later writes. */
  modify(namespace: string, options: NamespaceSettings): Promise<bigint> {
    return this.#scope.write(async () => {
      const { metadata: metadataJson, ...settings } = members(options, SETTINGS);
      if (settings.history) this.#scope.connection.need('history');
      const request = { name: nonEmptyText(namespace, 'namespace'), metadataJson, ...settings };
      return (await this.#scope.call(method.modifyNamespace, request)).revision;
    });
  }

  /** Deletes a namespace. Throws `Refused` if it holds values, unless `recursive` is set. */
  delete(namespace: string, options: { recursive?: boolean } = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      const request = { name: nonEmptyText(namespace, 'namespace'), ...members(options, { recursive: flag }) };
      return (await this.#scope.call(method.deleteNamespace, request)).revision;
    });
  }

  async show(namespace: string): Promise<NamespaceInfo> {
    const answer = await this.#scope.call(method.showNamespace, { name: nonEmptyText(namespace, 'namespace') });
    return results.namespace(expected(answer.namespace), this.#scope.parse);
  }

  /** All namespaces, in the order of their names. */
  list(): Promise<NamespaceInfo[]> {
    return allPages(({ limit, cursor }) => this.listPage({ limit, cursor }), { pageLimit: this.#scope.pageLimit });
  }

  async listPage(options: Cursor & { limit?: number } = {}): Promise<Page<NamespaceInfo>> {
    const page = members(options, { limit: between(1, this.#scope.pageLimit), cursor: text });
    const answer = await this.#scope.call(method.listNamespaces, { page });
    const items = answer.namespaces.map((namespace) => results.namespace(namespace, this.#scope.parse));
    return results.page(items, answer);
  }

  /** Deletes the values of all namespaces. The namespaces stay. */
  clearAll(): Promise<bigint> {
    return this.#scope.write(async () => {
      return (await this.#scope.call(method.clear, {})).revision;
    });
  }

  async status(): Promise<Status> {
    const { healthy, entries, bytes, namespaces, capacity } = await this.#scope.call(method.getStatus, {});
    const status = { healthy, size: Number(entries), bytes: Number(bytes), namespaces: Number(namespaces) };
    return capacity > 0n ? { ...status, capacity: Number(capacity) } : status;
  }
}
