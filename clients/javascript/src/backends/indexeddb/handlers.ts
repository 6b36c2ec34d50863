// The type of the functions that answer calls.

import type { DescMessage, MessageInitShape, MessageShape } from '@bufbuild/protobuf';

import type { Storage } from '../../generated/meshstore/v1/storage_pb.js';
import type { Tables } from './tables.js';

type Methods = typeof Storage.method;

export type Handler<I extends DescMessage, O extends DescMessage> = (
  tables: Tables,
  request: MessageShape<I>,
) => Promise<MessageInitShape<O>>;

/** A handler may await nothing but its tables: IndexedDB commits a transaction as soon as it has nothing to do. */
export type Handlers = { [Name in keyof Methods]?: Handler<Methods[Name]['input'], Methods[Name]['output']> };
