// Loads the native module, whose source is in `native/`.

import { existsSync, readdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';

import { Unavailable } from '../errors.js';

/** An error of the store, with an encoded `google.rpc.Status`. */
export interface Refusal {
  message: string;
  status: Uint8Array;
}

export interface NativeWatcher {
  next(): Promise<Uint8Array | null | Refusal>;
  close(): Promise<void>;
}

export interface NativeStore {
  call(
    path: string,
    request: Uint8Array,
    transactionId?: string,
    traceparent?: string,
    tracestate?: string,
  ): Promise<Uint8Array | Refusal>;
  watch(request: Uint8Array): NativeWatcher | Refusal;
  close(): Promise<undefined | Refusal>;
}

interface Addon {
  open(settings: object): Promise<NativeStore | Refusal>;
}

const PREBUILT = fileURLToPath(new URL('../../prebuilt/', import.meta.url));
const ADVICE =
  'Build the package on this machine, as its README says, or import meshstore/browser, which needs no native code';

/** Throws `Unavailable` if the package was built for another platform. */
export function addon(): Addon {
  const platform = `${process.platform}-${process.arch}`;
  const file = `${PREBUILT}${platform}.node`;
  if (!existsSync(file)) {
    const others = existsSync(PREBUILT) ? readdirSync(PREBUILT).map((other) => other.replace(/\.node$/, '')) : [];
    const built = others.join(', ') || 'no platform';
    throw new Unavailable(`this meshstore package was built for ${built}, but this machine is ${platform}. ${ADVICE}`);
  }
  try {
    return createRequire(import.meta.url)(file) as Addon;
  } catch (error) {
    throw new Unavailable(`the native module of meshstore cannot be loaded here: ${String(error)}. ${ADVICE}`);
  }
}
