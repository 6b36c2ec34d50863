// Reads a large message from its stream of chunks.

import { createClient } from '@connectrpc/connect';

import { expected, Unavailable } from '../../errors.js';
import {
  Mesh,
  type GetMessageResponse,
  type ReadLargeMessageRequest,
  type ReadLargeMessageResponse,
} from '../../generated/meshstore/v1/mesh_pb.js';
import type { Nodes } from './nodes.js';

/** A transfer extends its timeouts by a second for each MiB. */
const BYTES_PER_MS = 2 ** 20 / 1_000;

export function download(nodes: Nodes, request: ReadLargeMessageRequest, size: number): Promise<GetMessageResponse> {
  const call = nodes.begin({ writes: false, transferMs: size / BYTES_PER_MS });
  return nodes.retry(Mesh.method.readLargeMessage, call, (transport, options) =>
    assemble(createClient(Mesh, transport).readLargeMessage(request, options)),
  );
}

async function assemble(frames: AsyncIterable<ReadLargeMessageResponse>): Promise<GetMessageResponse> {
  let stored: GetMessageResponse | undefined;
  let content = new Uint8Array();
  let size = 0;
  for await (const { frame } of frames) {
    if (frame.case === 'message') {
      stored = frame.value;
      content = new Uint8Array(Number(expected(stored.message?.large).size));
    } else if (frame.case === 'chunk') {
      content.set(frame.value.data, size);
      size += frame.value.data.length;
    }
  }
  if (!stored?.message || size !== content.length)
    throw new Unavailable('unavailable: the message arrived only in part');
  stored.message.content = content;
  return stored;
}
