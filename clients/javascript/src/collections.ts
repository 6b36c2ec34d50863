// Lists collections, and declares those of a manifest.

import { collectionInfo, type CollectionInfo } from './declarations.js';
import { Broker, RequestState } from './generated/meshstore/v1/broker_pb.js';
import { flag, text } from './input.js';
import { jsonObject } from './json.js';
import { allPages } from './pages.js';
import type { Scope } from './scope.js';
import type { Abortable } from './types.js';

const { method } = Broker;

const STATES = {
  [RequestState.UNSPECIFIED]: 'failed',
  [RequestState.GRANTED]: 'granted',
  [RequestState.PENDING]: 'pending',
  [RequestState.DENIED]: 'denied',
} as const;

/** The result of applying a manifest. Items with an `error` were skipped. */
export interface AppliedManifest {
  collections: {
    name: string;
    created: boolean;
    changed: boolean;
    addedIndexes: string[];
    droppedIndexes: string[];
    error?: string;
  }[];
  /** The requests for access to collections of other services. */
  requests: { collection: string; state: 'granted' | 'pending' | 'denied' | 'failed'; error?: string }[];
  /** Warnings about input that is valid but probably a mistake. */
  warnings: string[];
}

/** The collections of a store. */
export class Collections {
  readonly #scope: Scope;
  readonly #service: string;

  /** @internal */
  constructor(scope: Scope, service: string) {
    scope.connection.need('collections');
    this.#scope = scope;
    this.#service = service;
  }

  /** The collections that you may read, ordered by name. */
  async list(options: Abortable = {}): Promise<CollectionInfo[]> {
    const scope = this.#scope.until(options);
    return allPages(async (page) => {
      const { collections, nextCursor } = await scope.call(method.listCollections, { service: this.#service, page });
      return { items: collections.map((stored) => collectionInfo(stored, scope.parse)), nextCursor };
    }, scope);
  }

  /**
   * Declares the collections of a manifest, in YAML or as an object, and requests the access that it asks for. A
   * collection fails if it would lose an index or a rule that the manifest omits, unless `allowRemoval` is set.
   */
  async applyManifest(
    manifest: string | object,
    options: { dryRun?: boolean; allowRemoval?: boolean } & Abortable = {},
  ): Promise<AppliedManifest> {
    const { scope, ...flags } = this.#scope.forCall(options, { dryRun: flag, allowRemoval: flag });
    const content = (typeof manifest === 'string' ? text : jsonObject)(manifest, 'manifest');
    const response = await scope.call(method.applyManifest, { service: this.#service, manifest: content, ...flags });
    return {
      collections: response.collections.map(({ name, created, changed, addedIndexes, droppedIndexes, error }) => ({
        name,
        created,
        changed,
        addedIndexes,
        droppedIndexes,
        ...(error && { error }),
      })),
      requests: response.requests.map(({ collection, state, error }) => ({
        collection,
        state: error ? 'failed' : STATES[state],
        ...(error && { error }),
      })),
      warnings: response.warnings,
    };
  }
}
