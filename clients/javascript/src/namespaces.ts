// Creates, changes, lists and deletes namespaces, with errors as exceptions.

import { expected } from './errors.js';
import { Storage as Service } from './generated/meshstore/v1/storage_pb.js';
import { between, flag, members, nonEmptyText, signal, text, uint32, uint64 } from './input.js';
import { jsonObject } from './json.js';
import { allPages } from './pages.js';
import * as results from './results.js';
import type { Scope } from './scope.js';
import type { Abortable, AbortableOrIndex, Cursor, NamespaceInfo, NamespaceSettings, Page, Status } from './types.js';

const { method } = Service;
const SETTINGS = { metadata: jsonObject, history: uint32, maxEntries: uint64, maxBytes: uint64 };

/** The namespaces of a store. Calls that change something return the revision of the change. */
export class Namespaces {
  readonly #scope: Scope;

  /** @internal */
  constructor(scope: Scope) {
    this.#scope = scope;
  }

  create(namespace: string, options: NamespaceSettings & Abortable = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      const { scope, metadata: metadataJson, ...settings } = this.#scope.forCall(options, SETTINGS);
      if (settings.history) this.#scope.connection.need('history');
      const request = { name: nonEmptyText(namespace, 'namespace'), metadataJson, settings };
      return (await scope.call(method.createNamespace, request)).revision;
    });
  }

  /** Changes the settings that are given. Lower limits apply only to later writes. */
  modify(namespace: string, options: NamespaceSettings & Abortable): Promise<bigint> {
    return this.#scope.write(async () => {
      const { scope, metadata: metadataJson, ...settings } = this.#scope.forCall(options, SETTINGS);
      if (settings.history) this.#scope.connection.need('history');
      const request = { name: nonEmptyText(namespace, 'namespace'), metadataJson, ...settings };
      return (await scope.call(method.modifyNamespace, request)).revision;
    });
  }

  /** Deletes a namespace. Throws `Refused` if it holds values, unless `recursive` is set. */
  delete(namespace: string, options: { recursive?: boolean } & Abortable = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      const { scope, ...checked } = this.#scope.forCall(options, { recursive: flag });
      const request = { name: nonEmptyText(namespace, 'namespace'), ...checked };
      return (await scope.call(method.deleteNamespace, request)).revision;
    });
  }

  async show(namespace: string, options: AbortableOrIndex = {}): Promise<NamespaceInfo> {
    const response = await this.#scope
      .until(options)
      .call(method.showNamespace, { name: nonEmptyText(namespace, 'namespace') });
    return results.namespace(expected(response.namespace), this.#scope);
  }

  /** All namespaces, ordered by name. */
  async list(options: Abortable = {}): Promise<NamespaceInfo[]> {
    const checked = members(options, { signal });
    return allPages(({ limit, cursor }) => this.listPage({ ...checked, limit, cursor }), {
      pageLimit: this.#scope.pageLimit,
    });
  }

  async listPage(options: Cursor & Abortable & { limit?: number } = {}): Promise<Page<NamespaceInfo>> {
    const { scope, ...page } = this.#scope.forCall(options, { limit: between(1, this.#scope.pageLimit), cursor: text });
    const response = await scope.call(method.listNamespaces, { page });
    const items = response.namespaces.map((namespace) => results.namespace(namespace, this.#scope));
    return this.#scope.result(results.page(items, response));
  }

  /** Deletes the values of all namespaces except `etcd`. The namespaces stay. */
  clearAll(options: Abortable = {}): Promise<bigint> {
    return this.#scope.write(async () => {
      return (await this.#scope.until(options).call(method.clearAll, {})).revision;
    });
  }

  async status(options: Abortable = {}): Promise<Status> {
    const { healthy, entries, bytes, namespaces, capacity } = await this.#scope
      .until(options)
      .call(method.getStatus, {});
    const status = { healthy, size: Number(entries), bytes: Number(bytes), namespaces: Number(namespaces) };
    return capacity > 0n ? { ...status, capacity: Number(capacity) } : status;
  }
}
