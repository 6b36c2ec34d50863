// Loads the native module, whose source is in `native/`.

import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { Unavailable } from '../errors.js';
import { requireInstalled, resolveInstalled } from '../installed.js';

/** An error of the store, with an encoded `google.rpc.Status`. */
export interface Refusal {
  message: string;
  status: Uint8Array;
}

export interface NativeWatcher {
  next(): Promise<Uint8Array | null | Refusal>;
  close(): Promise<void>;
}

export interface NativeCallControl {
  abort(): void;
}

export interface NativeStore {
  call(
    path: string,
    request: Uint8Array,
    transactionId?: string,
    traceparent?: string,
    tracestate?: string,
    control?: NativeCallControl,
  ): Promise<Uint8Array | Refusal>;
  watch(request: Uint8Array): NativeWatcher | Refusal;
  close(): Promise<undefined | Refusal>;
}

interface Addon {
  CallControl: new (fence?: Uint8Array) => NativeCallControl;
  open(settings: object): Promise<NativeStore | Refusal>;
}

const ADVICE =
  'Build the package on this machine, as its README says, or import meshstore/browser, which needs no native code';

let loaded: Addon | undefined;

/** Throws `Unavailable` if the package is not installed, or was built for another platform. */
export function addon(): Addon {
  return (loaded ??= load());
}

function load(): Addon {
  const manifest = resolveInstalled('meshstore/package.json');
  if (manifest === undefined) {
    throw new Unavailable(
      'the native module of meshstore is not part of a bundle. Deploy node_modules/meshstore with it, or import meshstore/browser, which needs no native code',
    );
  }
  const prebuilt = join(dirname(manifest), 'prebuilt');
  const platform = `${process.platform}-${process.arch}`;
  const file = join(prebuilt, `${platform}.node`);
  if (!existsSync(file)) {
    const others = existsSync(prebuilt) ? readdirSync(prebuilt).map((other) => other.replace(/\.node$/, '')) : [];
    const built = others.join(', ') || 'no platform';
    throw new Unavailable(`this meshstore package was built for ${built}, but this machine is ${platform}. ${ADVICE}`);
  }
  try {
    return requireInstalled(file) as Addon;
  } catch (error) {
    throw new Unavailable(`the native module of meshstore cannot be loaded here: ${String(error)}. ${ADVICE}`);
  }
}
