// The node that the page talks to. It begins with the one that served the page, and goes on with another when that falls silent.

import { Shared } from './shared';

/** What a node answers to `GET /console/node`. */
export interface Door {
  nodeId: string;
  cluster: string;
  readOnly: boolean;
  /** The node authenticates its callers. */
  authenticates: boolean;
  /** Who is logged in at this node; `null`: nobody. */
  principal: string | null;
  /** Every POST must carry this, which other sites cannot read. */
  requestToken: string;
  /** The consoles of all members, this one too. */
  consoles: { nodeId: string; url: string }[];
}

export interface Serving extends Door {
  url: string;
  /** False: no node answers, and this is the last one that did. */
  answers: boolean;
}

const EVERY_MS = 500;
const PATIENCE_MS = 1_200;

/** The path at which the browser sees the console: `/`, or another one behind a proxy. It ends with a slash. */
export const PAGE_PATH = new URL('.', location.href).pathname;

/** The URL of the console that served the page, without a slash at its end. */
export const HOME = location.origin + PAGE_PATH.slice(0, -1);

/** `undefined` until the first answer. */
export const serving = new Shared<Serving | undefined>(undefined);

/** The origins that the page may call: the members when it was loaded, which its Content-Security-Policy names. */
let callable: Set<string> | undefined;

/** Through a proxy or a tunnel the page has an address that the other members do not know, and can call only its own node. */
function withinReach({ nodeId, consoles }: Door): Door['consoles'] {
  const members = consoles.map((member) => ({ ...member, url: new URL(member.url).origin }));
  const origins = members.map(({ url }) => url);
  callable ??= new Set(origins.includes(HOME) ? origins : []);
  return callable.size > 0 ? members.filter(({ url }) => callable?.has(url)) : [{ nodeId, url: HOME }];
}

export async function knock(url: string, patienceMs = PATIENCE_MS): Promise<Serving> {
  const answer = await fetch(`${url}/console/node`, {
    credentials: 'include',
    signal: AbortSignal.timeout(patienceMs),
  });
  if (!answer.ok) throw new Error(await answer.text());
  const door = (await answer.json()) as Door;
  return { ...door, consoles: withinReach(door), url, answers: true };
}

/** `fetch` at the console of a node, with the cookie and the token against forged requests. */
export function post(node: Serving, path: string, request: RequestInit): Promise<Response> {
  const headers = new Headers(request.headers);
  headers.set('x-request-token', node.requestToken);
  return fetch(node.url + path, { ...request, method: 'POST', headers, credentials: 'include' });
}

/** Whether the page may call this node. */
export function isOpen(node: Serving): boolean {
  return !node.authenticates || node.principal !== null;
}

/** The node that serves, as long as it is of use. Else the first at which the user is logged in, else the page's own. */
async function choose(last: Serving | undefined): Promise<Serving> {
  const same = await knock(last?.url ?? HOME).catch(() => undefined);
  if (same && (isOpen(same) || same.url === HOME)) return same;
  const urls = new Set([HOME, ...(last?.consoles.map(({ url }) => url) ?? [])]);
  const knocks = [...urls].map((url) => knock(url, 5 * PATIENCE_MS));
  const useful = knocks.map(async (knocked) => {
    const node = await knocked;
    if (isOpen(node) || node.url === HOME) return node;
    throw new Error('not logged in');
  });
  return Promise.any(useful).catch(() => Promise.any(knocks));
}

let [begun, shown] = [0, 0];

/** Asks the node that serves, and all if that does not answer. */
export async function refresh(): Promise<void> {
  const [last, turn] = [serving.value, (begun += 1)];
  const next = await choose(last).catch(() => last && { ...last, answers: false });
  // An answer from before a login must not replace one from after it.
  if (turn < shown) return;
  shown = turn;
  if (JSON.stringify(next) !== JSON.stringify(serving.value)) serving.value = next;
}

export async function keepRefreshing(): Promise<never> {
  for (;;) {
    await refresh();
    await new Promise((resume) => setTimeout(resume, EVERY_MS));
  }
}
