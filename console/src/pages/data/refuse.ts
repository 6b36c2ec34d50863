// Mistakes in what the user typed or chose. They are shown like the node's own refusals, and never retried.

import { Code, ConnectError } from '@connectrpc/connect';

export function refuse(reason: string): never {
  throw new ConnectError(reason, Code.InvalidArgument);
}
