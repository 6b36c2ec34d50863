// Real servers of PostgreSQL, MongoDB and Redis, each with a password, on a free port and in a new directory.
// Their programs must be on the PATH.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { BSON, MongoClient } from 'mongodb';
import { Client } from 'pg';
import { createClient, RESP_TYPES } from 'redis';

import { freeAddress, run, scratch, until } from './cluster.js';

export const PASSWORD = 'hunter/2@home';

class Server {
  home = scratch();
  /** The ids of the user that runs the server, if it is not ours. */
  user = {};
  crashSignal = 'SIGKILL';
  #child;
  #stores = 0;

  static async start(properties = {}) {
    const server = Object.assign(new this(), properties);
    server.port = Number((await freeAddress()).split(':')[1]);
    try {
      await server.create();
      return server;
    } catch (error) {
      await server.stop();
      throw error;
    }
  }

  url({ port = this.port, user = 'app', password = PASSWORD } = {}) {
    return `${this.backend}://${user}:${encodeURIComponent(password)}@127.0.0.1:${port}/${this.database}`;
  }

  /** For `open`: a store that no other test has. The deadline is long, for busy machines. */
  newStore() {
    this.#stores += 1;
    return { backend: this.backend, url: this.url(), name: `store_${this.#stores}`, deadlineMs: 240_000 };
  }

  create() {
    return this.restart();
  }

  /** Starts the server, and waits until it answers. */
  async restart() {
    const path = join(this.home.path, 'server.log');
    const log = openSync(path, 'a');
    const [program, ...parameters] = this.command().split(' ');
    this.#child = spawn(program, parameters, { cwd: this.home.path, stdio: ['ignore', log, log], ...this.user });
    await once(this.#child, 'spawn');
    await until(program, () => {
      if (this.#child.exitCode !== null) throw new Error(`${program} has stopped: ${readFileSync(path, 'utf8')}`);
      return this.ping().catch(() => false);
    });
  }

  async crash() {
    if (this.#child?.kill(this.crashSignal)) await once(this.#child, 'exit');
  }

  async stop() {
    await this.crash();
    this.home.remove();
  }
}

class PostgreSql extends Server {
  backend = 'postgresql';
  database = 'postgres';
  /** Ends all its processes at once, without a checkpoint. */
  crashSignal = 'SIGQUIT';

  async create() {
    // PostgreSQL does not run as root.
    if (process.getuid() === 0) {
      const [uid, gid] = ['-u', '-g'].map((flag) => Number(execFileSync('id', [flag, 'postgres'])));
      this.user = { uid, gid };
      chownSync(this.home.path, uid, gid);
    }
    writeFileSync(join(this.home.path, 'password'), PASSWORD);
    const parameters = [
      '--username=app',
      '--pwfile=password',
      '--auth=scram-sha-256',
      '--no-sync',
      '--no-locale',
      'data',
    ];
    await run('initdb', parameters, { cwd: this.home.path, ...this.user });
    await this.restart();
  }

  command() {
    return `postgres -D data -h 127.0.0.1 -p ${this.port} --unix_socket_directories= --fsync=off`;
  }

  async send(statement) {
    const client = new Client(this.url());
    await client.connect();
    return (await client.query(statement).finally(() => client.end())).rows;
  }

  ping() {
    return this.send('SELECT 1');
  }

  plant(name) {
    return this.send(`CREATE TABLE ${name} AS SELECT 'theirs' AS key`);
  }

  async keysOf(name) {
    return (await this.send(`SELECT key FROM ${name} WHERE key <> ''`)).map(({ key }) => String(key));
  }

  async dump(name) {
    const { stdout } = await run('pg_dump', ['--no-owner', `--table=${name}`, this.url()]);
    // Older versions of psql do not know these commands.
    return stdout.replaceAll(/^\\(un)?restrict .*\n/gm, '');
  }

  async restore(_name, dump) {
    execFileSync('psql', ['--no-psqlrc', '--set=ON_ERROR_STOP=1', this.url()], { input: dump });
  }
}

/** A pooler in front of the PostgreSQL `upstream`. All its clients share one session. */
export class PgBouncer extends PostgreSql {
  crashSignal = 'SIGKILL';
  upstream;

  create() {
    this.user = this.upstream.user;
    if (this.user.uid) chownSync(this.home.path, this.user.uid, this.user.gid);
    const settings = [
      '[databases]',
      `postgres = host=127.0.0.1 port=${this.upstream.port}`,
      '[pgbouncer]',
      'listen_addr = 127.0.0.1',
      `listen_port = ${this.port}`,
      'unix_socket_dir =',
      'auth_type = scram-sha-256',
      'auth_file = users',
      'pool_mode = transaction',
      'default_pool_size = 1',
    ];
    writeFileSync(join(this.home.path, 'pgbouncer.ini'), `${settings.join('\n')}\n`);
    writeFileSync(join(this.home.path, 'users'), `"app" "${PASSWORD}"\n`);
    return this.restart();
  }

  command() {
    return 'pgbouncer pgbouncer.ini';
  }
}

class MongoDb extends Server {
  backend = 'mongodb';
  database = 'shop?authSource=admin&directConnection=true';

  async create() {
    await this.restart();
    await this.createUser();
  }

  createUser() {
    return this.anonymously({ createUser: 'app', pwd: PASSWORD, roles: ['readWriteAnyDatabase'] });
  }

  command() {
    const settings = '--auth --nounixsocket --wiredTigerCacheSizeGB 0.25 --setParameter enableTestCommands=1';
    return `mongod --dbpath . --bind_ip 127.0.0.1 --port ${this.port} ${settings}`;
  }

  async use(work, url = this.url()) {
    const client = new MongoClient(url);
    return work(client.db()).finally(() => client.close());
  }

  anonymously(command) {
    const url = `mongodb://127.0.0.1:${this.port}/admin?directConnection=true`;
    return this.use((database) => database.command(command), url);
  }

  ping() {
    return this.anonymously({ hello: 1 });
  }

  plant(name) {
    return this.use((database) => database.collection(name).insertOne({ key: 'theirs' }));
  }

  async keysOf(name) {
    const documents = await this.use((database) => database.collection(name).find().toArray());
    return documents.flatMap(({ key }) => key ?? []);
  }

  dump(name) {
    return this.use(async (database) => {
      const collection = database.collection(name);
      const dump = { indexes: await collection.indexes(), documents: await collection.find().toArray() };
      return BSON.EJSON.stringify(dump, undefined, 1, { relaxed: false });
    });
  }

  restore(name, dump) {
    const { indexes, documents } = BSON.EJSON.parse(dump, { relaxed: false });
    return this.use(async (database) => {
      await database.collection(name).insertMany(documents);
      await database.command({ createIndexes: name, indexes });
    });
  }
}

export class MongoDbReplicaSet extends MongoDb {
  async create() {
    writeFileSync(join(this.home.path, 'key'), 'sharedbymembers', { mode: 0o600 });
    await this.restart();
    await this.anonymously({ replSetInitiate: {} });
    await until('a primary', async () => (await this.ping()).isWritablePrimary);
    await this.createUser();
  }

  command() {
    return `${super.command()} --replSet test --keyFile key`;
  }
}

class Redis extends Server {
  backend = 'redis';
  database = '1';

  command() {
    const users = `--requirepass unused --user app on >${PASSWORD} ~* +@all`;
    return `redis-server --bind 127.0.0.1 --port ${this.port} --appendonly yes --appendfsync no ${users}`;
  }

  send(...command) {
    return this.#send(command);
  }

  async #send(command, options) {
    const client = createClient({ url: this.url(), socket: { reconnectStrategy: false } });
    await client.on('error', () => {}).connect();
    return client.sendCommand(command, options).finally(() => client.destroy());
  }

  ping() {
    return this.send('PING');
  }

  plant(name) {
    return this.send('HSET', `{${name}}:records`, 'theirs', '1');
  }

  async keysOf(name) {
    return (await this.send('HKEYS', `{${name}}:records`)).filter(Boolean);
  }

  async dump(name) {
    const dump = {};
    for (const key of await this.send('KEYS', `{${name}}:*`)) {
      const serialized = await this.#send(['DUMP', key], { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } });
      dump[key] = serialized.toString('base64');
    }
    return JSON.stringify(dump, null, 1);
  }

  async restore(_name, dump) {
    for (const [key, serialized] of Object.entries(JSON.parse(dump))) {
      await this.send('RESTORE', key, '0', Buffer.from(serialized, 'base64'));
    }
  }
}

/**
 * `plant(name)` makes another program's data with the key `theirs`. `keysOf(name)` reads all keys with the driver. `dump(name)`
 * returns a store as text, for `restore(name, dump)` under the same name.
 */
export const SERVERS = { postgresql: PostgreSql, mongodb: MongoDb, redis: Redis };
