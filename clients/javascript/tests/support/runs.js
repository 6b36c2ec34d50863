// Stores and runs that end with the current test.

import { onTestFinished, vi } from 'vitest';

import { CLIENTS } from './backends.js';
import { until } from './cluster.js';

/** Claims of this length outlast a test, so a message that is not settled or released is missed. */
export const HOUR_MS = 3_600_000;

export const textOf = ({ content }) => new TextDecoder().decode(content);

export async function connect(client, options) {
  const storage = await CLIENTS[client](options);
  onTestFinished(() => storage.close());
  return storage;
}

/** Starts a run, and records its statuses. `stop` resolves when it has ended. */
export function start(mailbox, handler, options = {}) {
  const stopping = new AbortController();
  const statuses = [];
  const onStatus = (status) => statuses.push(status);
  const ended = mailbox.run(handler, { signal: stopping.signal, onStatus, ...options });
  const stop = () => {
    stopping.abort();
    return ended;
  };
  // A test that expects an error awaits `ended` itself, but not at once.
  const endedQuietly = ended.catch(() => undefined);
  onTestFinished(() => {
    stopping.abort();
    return endedQuietly;
  });
  const reaches = (state) => until(`the status ${state}`, () => statuses.at(-1).state === state);
  return { ended, statuses, stop, reaches };
}

/** Keeps the warnings of the current test from the output. Returns a function that gives their text. */
export function captureWarnings() {
  const spy = vi.spyOn(console, 'warn').mockImplementation(() => undefined);
  onTestFinished(() => spy.mockRestore());
  return () => spy.mock.calls.map(([, text]) => text).join('\n');
}

/** Records the round trips of a store from now on, each with the name of its `method` and its `request`. */
export function recordCalls({ _storageBackend: backend }) {
  const calls = [];
  const call = backend.call.bind(backend);
  vi.spyOn(backend, 'call').mockImplementation((method, request, ...rest) => {
    calls.push({ method: method.name, request });
    return call(method, request, ...rest);
  });
  return calls;
}

/** A promise for a handler to wait on, and `open` to resolve it. */
export function gate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return { opened, open };
}

/** Waits until a mailbox has nothing but dead letters. */
export function emptied(mailbox) {
  return until('an empty mailbox', async () => (await mailbox.status()).depth === 0);
}
