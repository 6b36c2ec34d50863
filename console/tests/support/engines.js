// Plays the engines of a mesh over HTTP: joins nodes, reports their links, and ends their presence.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

const HOUR_MS = 3_600_000;

/** Calls the first node of a cluster that has no logins. */
export async function call(cluster, method, request) {
  const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  const response = await fetch(`http://${cluster.addresses[0]}/meshstore.v1.${method}`, options);
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/** Applies a mesh, given as an object or as the text of a file. Returns the revision. */
export async function apply(cluster, spec, ...words) {
  writeFileSync(join(cluster.directory, 'mesh.yaml'), typeof spec === 'string' ? spec : JSON.stringify(spec));
  return /at revision (\d+)/.exec(await cluster.command('mesh', 'apply', 'mesh.yaml', ...words))[1];
}

export class Engines {
  #leases = new Map();
  #cluster;
  #mesh;
  #routes;

  /** `routes` are pairs of names. */
  constructor(cluster, mesh, routes) {
    this.#cluster = cluster;
    this.#mesh = mesh;
    this.#routes = routes;
  }

  /** Makes nodes present, with all their links up. */
  async start(names) {
    const waiting = [...names];
    await this.#join(waiting.pop());
    while (waiting.length > 0) await Promise.all(waiting.splice(0, 30).map((node) => this.#join(node)));
  }

  /** Makes a node present with services, each `{ name, port, tags, ready }`, and all its links up. */
  async advertise(node, ...services) {
    const request = { mesh: this.#mesh, node, ttlMs: HOUR_MS, instance: 1, assumeLinks: true, services };
    this.#leases.set(node, (await call(this.#cluster, 'Presence/StartEngine', request)).lease);
  }

  /** Makes a node present with a service, and a handler that never asks for mail. */
  hang(node, service) {
    const request = { mesh: this.#mesh, node, ttlMs: HOUR_MS, instance: 1, assumeLinks: true, hasHandler: true };
    return call(this.#cluster, 'Presence/StartEngine', { ...request, services: [{ name: service, ready: true }] });
  }

  /** Gives a node a presence that expires after a second. */
  fail(node) {
    return call(this.#cluster, 'Presence/Join', { mesh: this.#mesh, node, ttlMs: 1_000 });
  }

  kill(node) {
    return call(this.#cluster, 'Lease/Revoke', { id: this.#leases.get(node) });
  }

  report(node, ...links) {
    return call(this.#cluster, 'Presence/ReportLinks', { node, links });
  }

  async #join(node) {
    const { lease } = await call(this.#cluster, 'Presence/Join', { mesh: this.#mesh, node, ttlMs: HOUR_MS });
    this.#leases.set(node, lease);
    const peers = new Set(this.#routes.filter((ends) => ends.includes(node)).flat());
    peers.delete(node);
    await this.report(node, ...[...peers].map((peer) => ({ peer, up: true })));
  }
}
