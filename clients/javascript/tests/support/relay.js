// A TCP relay in front of a test's own server, which breaks a connection at a chosen request.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';

export class Relay {
  /** While it is set, every request breaks its connection. */
  isDown = false;
  /** While it is set, requests vanish, and their connections stay open. */
  isSilent = false;
  #server;
  #sockets = new Set();
  #trap;

  static async start(port) {
    const relay = new Relay();
    relay.#server = createServer({ noDelay: true }, (client) => relay.#serve(client, port));
    await once(relay.#server.listen(0, '127.0.0.1'), 'listening');
    return relay;
  }

  get port() {
    return this.#server.address().port;
  }

  /**
   * Lets so many requests pass, and keeps the next one back. Resolves with `cut`, which ends the client's connection, and
   * `deliver`, which gives the request to the server, and waits for the answer that the client never gets.
   */
  intercept(after) {
    return new Promise((resolve) => (this.#trap = { after, resolve }));
  }

  disarm() {
    this.#trap = undefined;
  }

  stop() {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
  }

  #serve(client, port) {
    const server = connect({ port, host: '127.0.0.1', noDelay: true });
    for (const socket of [client, server]) this.#sockets.add(socket.on('error', () => client.destroy()));
    let isIntercepted = false;
    server.pipe(client);
    client.on('close', () => isIntercepted || server.destroy());
    client.on('data', (request) => {
      if (this.isDown) return void client.destroy();
      if (this.isSilent || isIntercepted) return;
      if (!this.#trap || this.#trap.after-- > 0) return void server.write(request);
      isIntercepted = true;
      server.unpipe(client);
      const deliver = async () => {
        server.write(request);
        await Promise.race([once(server.resume(), 'data'), once(server, 'close')]);
        server.destroy();
      };
      this.#trap.resolve({ cut: () => client.destroy(), deliver });
      this.disarm();
    });
  }
}
