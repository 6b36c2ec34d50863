// Throws an error for invalid user input. It is shown like an error from the node, and never retried.

import { Code, ConnectError } from '@connectrpc/connect';

export function refuse(reason: string): never {
  throw new ConnectError(reason, Code.InvalidArgument);
}
