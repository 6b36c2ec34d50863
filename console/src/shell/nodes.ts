// The node that the page talks to, and failover: it starts with the node that served the page, and switches to another
// when that stops responding.

import { Observable } from './observable';

/** A node's response to `GET /console/node`. */
export interface ConsoleInfo {
  nodeId: string;
  cluster: string;
  readOnly: boolean;
  /** The node authenticates its callers. */
  authenticates: boolean;
  /** Who is logged in at this node; `null`: nobody. */
  principal: string | null;
  /** Why the node refuses the token in the browser's cookie, such as its expiry. */
  loginRefusal?: string | null;
  /** Whether the node cannot verify that token at present, because it lacks the issuer's key. */
  isLoginUndecided?: boolean;
  /** The URL of the identity provider at which users log in. */
  issuer?: string | null;
  /** The CSRF token. Every POST must carry it, and other sites cannot read it. */
  requestToken: string;
  /** The URL of the `meshstore dev` supervisor, if it started the node. */
  supervisorUrl?: string | null;
  /** The consoles of all members, this one too. */
  consoles: MemberConsole[];
}

export interface MemberConsole {
  nodeId: string;
  url: string;
}

export interface ConsoleNode extends ConsoleInfo {
  url: string;
  /** False: no node responds to this page, and this is the last one that did. */
  isReachable: boolean;
  /** While none is reachable: a member that is up nevertheless. Members refuse a page whose node was removed. */
  alternative?: MemberConsole;
}

const POLL_INTERVAL_MS = 500;
const TIMEOUT_MS = 1_200;

/** The path at which the browser sees the console: `/`, or another one behind a proxy. It ends with a slash. */
export const PAGE_PATH = new URL('.', location.href).pathname;

/** The URL of the console that served the page, without a slash at its end. */
export const PAGE_URL = location.origin + PAGE_PATH.slice(0, -1);

/** `undefined` until the first response. */
export const currentNode = new Observable<ConsoleNode | undefined>(undefined);

/** The origins that the page's Content-Security-Policy allows: those of the members when the page was loaded. */
let callableOrigins: Set<string> | undefined;

/**
 * The consoles that the page may call. Behind a proxy or a tunnel this is only the page's own console, since the other
 * nodes do not know its origin.
 */
function callableConsoles({ nodeId, consoles }: ConsoleInfo): MemberConsole[] {
  const members = consoles.map((member) => ({ ...member, url: new URL(member.url).origin }));
  const origins = members.map(({ url }) => url);
  callableOrigins ??= new Set(origins.includes(PAGE_URL) ? origins : []);
  return callableOrigins.size > 0
    ? members.filter(({ url }) => callableOrigins?.has(url))
    : [{ nodeId, url: PAGE_URL }];
}

/** Asks the console at `url` which node it is, and who is logged in there. */
export async function fetchNode(url: string, timeoutMs = TIMEOUT_MS): Promise<ConsoleNode> {
  const response = await fetch(`${url}/console/node`, {
    credentials: 'include',
    signal: AbortSignal.timeout(timeoutMs),
  });
  if (!response.ok) throw new Error(await response.text());
  const info = (await response.json()) as ConsoleInfo;
  return { ...info, consoles: callableConsoles(info), url, isReachable: true };
}

/** A POST to the console of a node, with the login cookie and the CSRF token. */
export function post(node: ConsoleNode, path: string, request: RequestInit): Promise<Response> {
  const headers = new Headers(request.headers);
  headers.set('x-request-token', node.requestToken);
  return fetch(node.url + path, { ...request, method: 'POST', headers, credentials: 'include' });
}

/** Whether the user is logged in at this node, or it needs no login. */
export function hasAccess(node: ConsoleNode): boolean {
  return !node.authenticates || node.principal !== null;
}

/**
 * Keeps the current node while it is usable: the user has access, or it served the page. Else takes the first usable
 * node that responds, else any that responds.
 */
async function selectNode(last: ConsoleNode | undefined): Promise<ConsoleNode> {
  const current = await fetchNode(last?.url ?? PAGE_URL).catch(() => undefined);
  if (current && (hasAccess(current) || current.url === PAGE_URL)) return current;
  const urls = new Set([PAGE_URL, ...(last?.consoles.map(({ url }) => url) ?? [])]);
  const requests = [...urls].map((url) => fetchNode(url, 5 * TIMEOUT_MS));
  const usable = requests.map(async (reply) => {
    const node = await reply;
    if (hasAccess(node) || node.url === PAGE_URL) return node;
    throw new Error('not logged in');
  });
  return Promise.any(usable).catch(() => Promise.any(requests));
}

/** The first other member that is up. Without CORS the page cannot read a response, but learns that there is one. */
async function findAlternative({ consoles }: ConsoleNode): Promise<MemberConsole | undefined> {
  const request = { mode: 'no-cors', cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) } as const;
  const others = consoles.filter(({ url }) => url !== PAGE_URL);
  const responses = await Promise.allSettled(others.map(({ url }) => fetch(`${url}/livez`, request)));
  return others.find((_, index) => responses[index]?.status === 'fulfilled');
}

/** Refreshes are numbered, because they can overlap. */
let lastStarted = 0;
let lastApplied = 0;

/** Polls the current node, and fails over if it does not respond. */
export async function refreshCurrentNode(): Promise<void> {
  lastStarted += 1;
  const sequence = lastStarted;
  const last = currentNode.value;
  const next = await selectNode(last).catch(
    async () => last && { ...last, isReachable: false, alternative: await findAlternative(last) },
  );
  // A response from before a login must not replace one from after it.
  if (sequence < lastApplied) return;
  lastApplied = sequence;
  // The login may still be valid, so keep it: showing the login form would discard unsaved edits.
  if (next?.isLoginUndecided) next.principal = currentNode.value?.principal ?? null;
  if (JSON.stringify(next) !== JSON.stringify(currentNode.value)) currentNode.value = next;
}

/** Fails over to another ready node, for when the current one is partitioned. Returns whether there was one. */
export async function switchToReadyNode(from: ConsoleNode): Promise<boolean> {
  const others = from.consoles.filter(({ url }) => url !== from.url);
  const ready = others.map(async ({ url }) => {
    const readiness = await fetch(`${url}/readyz`, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) });
    const node = readiness.ok && (await fetchNode(url));
    if (node && hasAccess(node)) return node;
    throw new Error('not ready, or not logged in');
  });
  const next = await Promise.any(ready).catch(() => undefined);
  if (!next) return false;
  // Invalidate refreshes in progress, which would switch back.
  lastApplied = lastStarted + 1;
  currentNode.value = next;
  return true;
}

export async function pollCurrentNode(): Promise<never> {
  for (;;) {
    await refreshCurrentNode();
    await new Promise((resume) => setTimeout(resume, POLL_INTERVAL_MS));
  }
}
