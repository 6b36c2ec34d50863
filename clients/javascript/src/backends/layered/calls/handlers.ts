// The type of request handlers.

import type { DescMessage, MessageInitShape, MessageShape } from '@bufbuild/protobuf';

import type { Storage } from '../../../generated/meshstore/v1/storage_pb.js';
import type { Tables } from '../tables.js';

type Methods = typeof Storage.method;

export interface Bounds {
  /** Whether pages and batches have the limits of a node. */
  isBounded: boolean;
}

export type Handler<I extends DescMessage, O extends DescMessage> = (
  tables: Tables,
  request: MessageShape<I>,
  bounds: Bounds,
) => Promise<MessageInitShape<O>>;

/**
 * A handler may run several times, so it must have no side effects outside its tables. The backend adds `revision` to
 * the response of a write.
 */
export type Handlers = { [Name in keyof Methods]?: Handler<Methods[Name]['input'], Methods[Name]['output']> };
