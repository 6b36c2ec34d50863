// A request with its handler, and what the writer and the transactions need to know about it.

import type { DescMessage, DescMethodUnary, Message } from '@bufbuild/protobuf';

import { Storage, type SetValue, type WriteCondition } from '../../../generated/meshstore/v1/storage_pb.js';
import type { Footprint, Work } from '../tables.js';
import type { Bounds, Handler, Handlers } from './handlers.js';
import { parseCursor, type Cursor } from './paging.js';
import { reads } from './reads.js';
import { checkName } from './rules.js';
import { writes } from './writes.js';

export interface Call {
  name: string;
  work: Work<object>;
  footprint: Footprint;
  isWrite: boolean;
  /** A write whose success or effect depends on what is stored. */
  isConditional: boolean;
  /** A blind write: its result reveals nothing about the stored data. */
  isBlind: boolean;
  makesRoom: boolean;
  leavesGarbage: boolean;
  fitsTransaction: boolean;
  /** A read of an earlier revision has either a `cursor` or a `revision`. */
  cursor?: Cursor;
  revision?: bigint;
}

/** The fields that mean the same in all requests that have them. */
interface Fields extends Message {
  namespace?: string;
  name?: string;
  key?: string;
  keys?: string[];
  set?: SetValue;
  sets?: SetValue[];
  condition?: WriteCondition;
  conditions?: WriteCondition[];
  cursor?: string;
  page?: { cursor: string };
  read?: { revision?: bigint };
}

/** Returns `undefined` if the method has no handler. */
export function callOf(method: DescMethodUnary, request: Fields, bounds: Bounds): Call | undefined {
  const name = method.localName as keyof Handlers;
  const handler = (writes[name] ?? reads[name]) as Handler<DescMessage, DescMessage> | undefined;
  if (method.parent !== Storage || !handler) return undefined;
  const namespace = request.namespace ?? request.name;
  if (namespace !== undefined) checkName(namespace);
  const sets = request.set ? [request.set] : request.sets;
  const keys = request.key === undefined ? (request.keys ?? sets?.map(({ key }) => key)) : [request.key];
  const cursor = request.cursor || request.page?.cursor;
  const revision = request.read?.revision;

  const isWrite = name in writes;
  const isDeletion = name === 'delete' || name === 'deleteMany';
  const leavesGarbage = name === 'clear' || name === 'clearAll' || name === 'deleteNamespace';
  const isBlind = sets?.every((set) => set.overwrite !== false && !demands(set.condition)) ?? false;
  const isPlainDeletion = isDeletion && !(request.conditions ?? [request.condition]).some(demands);
  return {
    name: revision === undefined ? method.name : `${method.name} at a revision`,
    work: (tables) => handler(tables, request, bounds),
    footprint: { namespace, keys },
    isWrite,
    isConditional: isWrite && !isBlind && !isPlainDeletion,
    isBlind,
    makesRoom: isDeletion || leavesGarbage,
    leavesGarbage,
    fitsTransaction: !leavesGarbage && name !== 'getStatus' && revision === undefined,
    cursor: cursor ? parseCursor(cursor) : undefined,
    revision,
  };
}

function demands(condition: WriteCondition | undefined): boolean {
  return condition?.condition.case !== undefined;
}
