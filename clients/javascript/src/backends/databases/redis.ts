// A store in two keys of Redis: a hash with the records, and a sorted set with their keys in order. The head is the record with
// the empty key. Scripts make reads and commits atomic.
//
// Redis evicts whole keys, so an eviction takes half of the store or all of it. Half a store is refused. A store that is gone
// altogether cannot be distinguished from a new one, so it continues empty, as after `FLUSHALL`, with a warning.

import type * as redis from 'redis';

import { refused, Unavailable, type MeshstoreError } from '../../errors.js';
import { warn } from '../../warn.js';
import {
  EMPTY_HEAD,
  foreignData,
  revisionOf,
  splitChanges,
  type Changes,
  type Commit,
  type Database,
  type Head,
  type Properties,
  type Range,
  type Reading,
} from '../layered/database.js';
import { loadDriver, refusalOf, type Reason, type ServerSettings } from './server.js';

/** The undo log may use up to `maxmemory / LOG_SHARE` bytes. */
const LOG_SHARE = 8n;

/**
 * The preamble of every script. If one of the two Redis keys is missing and the other has the head, the error names the
 * missing one.
 */
const READ_HEAD = `
  local records, order = KEYS[1], KEYS[2]
  local head, size = redis.call('HGET', records, ''), redis.call('HLEN', records)
  local ordered = redis.call('ZCARD', order)
  if size ~= ordered or (size > 0 and not head) then
    if size == 0 and redis.call('ZSCORE', order, '') then return redis.error_reply('NORECORDS the hash is missing') end
    if ordered == 0 and head then return redis.error_reply('NOORDER the sorted set is missing') end
    return redis.error_reply('WRONGTYPE the two keys do not fit together')
  end
  head = head or '${EMPTY_HEAD}'`;

const GET = `${READ_HEAD}
  local values = {}
  for index, key in ipairs(ARGV) do values[index] = redis.call('HGET', records, key) end
  return {head, redis.call('TIME'), values}`;

/**
 * When out of memory, Redis rejects a script only at its first write, and only if that write may allocate. So a script
 * is never interrupted halfway, and one that begins with a deletion always runs.
 */
const CHANGE = `${READ_HEAD}
  local parent, next_head, makes_room, deletions = ARGV[1], ARGV[2], ARGV[3] == 'true', tonumber(ARGV[4])
  if parent == '' then next_head = head elseif parent ~= head then return 0 end
  local function put(key, value)
    redis.call('HSET', records, key, value)
    redis.call('ZADD', order, 0, key)
  end
  if makes_room then redis.call('HDEL', records, '') end
  put('', next_head)
  for index = 5, 4 + deletions do
    redis.call('HDEL', records, ARGV[index])
    redis.call('ZREM', order, ARGV[index])
  end
  for index = 5 + deletions, #ARGV, 2 do put(ARGV[index], ARGV[index + 1]) end
  return 1`;

/** The server is starting, is busy with a script, or has lost its primary. */
const TRANSIENT = /^(LOADING|BUSY|MASTERDOWN|TRYAGAIN|ERR max number of clients)\b/;
const REASONS: Record<string, Reason> = {
  NOAUTH: 'credentials',
  WRONGPASS: 'credentials',
  NOPERM: 'permission',
  OOM: 'full',
};

/** The RESP type byte `$`. Not every version of the driver exports it. */
const BULK_STRING = 36;

type Client = redis.RedisClientType<{}, {}, {}, 2>;

/** What `INFO` reports. */
interface ServerInfo {
  isAppendOnly: boolean;
  /** 0: no limit. */
  maxMemory: bigint;
  /** The `maxmemory-policy`, if it can evict the store. The `volatile-` policies cannot, since the store's keys have no TTL. */
  evictingPolicy: string | undefined;
  /** Whether any key was evicted since the server started. */
  hasEvicted: boolean;
}

export class Redis implements Database {
  readonly name = 'redis';
  readonly #driver = loadDriver<typeof redis>(this.name, 'redis');
  readonly #settings: ServerSettings;
  readonly #records: string;
  readonly #order: string;
  #client: Client;
  #connecting: Promise<unknown> | undefined;
  /** The revision of the last response. There is one connection, so it decreases only if data is lost. */
  #revision = 0n;

  constructor(settings: ServerSettings) {
    this.#settings = settings;
    // The braces are a hash tag, which keeps both keys on one shard behind a proxy.
    this.#records = `{${settings.name}}:records`;
    this.#order = `{${settings.name}}:order`;
    this.#client = this.#newClient();
    if (typeof this.#client.destroy !== 'function') {
      throw new Unavailable('unavailable: the package redis is older than version 5; run: npm install redis@latest');
    }
  }

  async open(): Promise<Properties> {
    await this.get([]);
    const { isAppendOnly, maxMemory, evictingPolicy } = await this.#info();
    if (evictingPolicy && !this.#settings.allowEviction) {
      throw refused(
        `Redis has maxmemory-policy ${evictingPolicy}, so it may evict the whole store ${this.#settings.name} when it is full; ` +
          'set maxmemory-policy to noeviction or a volatile-* policy, or pass allowEviction: true for a cache',
      );
    }
    return {
      isDurable: isAppendOnly && !evictingPolicy,
      maxLogBytes: maxMemory > 0n ? maxMemory / LOG_SHARE : undefined,
    };
  }

  async get(keys: string[]): Promise<Reading> {
    type Reply = [head: Buffer, time: [Buffer, Buffer], values: (Buffer | null)[]];
    const [head, [seconds, microseconds], values] = await this.#run<Reply>(GET, keys);
    this.#noteHead(String(head));
    const nowMs = BigInt(String(seconds)) * 1_000n + BigInt(String(microseconds)) / 1_000n;
    return { values: values.map((value) => value ?? undefined), head: String(head), isExact: true, nowMs };
  }

  async keys({ from, to }: Range, limit: number): Promise<string[]> {
    const command = ['ZRANGEBYLEX', this.#order, `[${from}`, `(${to}`, 'LIMIT', '0', String(limit)];
    return (await this.#send<Buffer[]>(command)).map(String);
  }

  async commit({ parent, head, changes, makesRoom }: Commit): Promise<boolean> {
    const { puts, deletions } = splitChanges(changes);
    const pairs = puts.flatMap(({ key, value }) => [key, Buffer.from(value)]);
    const parameters = [parent, head, String(makesRoom), String(deletions.length), ...deletions, ...pairs];
    const isMade = (await this.#run<number>(CHANGE, parameters)) === 1;
    if (isMade && head) this.#noteHead(head);
    return isMade;
  }

  async write(changes: Changes): Promise<void> {
    // Without a parent the script neither compares nor moves the head.
    await this.commit({ parent: '', head: '', changes, makesRoom: true });
  }

  refusal(error: unknown): MeshstoreError | undefined {
    if (!(error instanceof this.#driver.ErrorReply) || TRANSIENT.test(error.message)) return undefined;
    const code = codeOf(error);
    if (code === 'WRONGTYPE') return foreignData(`${this.#records} or ${this.#order}`);
    return refusalOf(this.name, REASONS[code] ?? 'other');
  }

  async close(): Promise<void> {
    disconnect(this.#client);
  }

  async #run<Reply>(script: string, parameters: (string | Buffer)[]): Promise<Reply> {
    try {
      return await this.#send(['EVAL', script, '2', this.#records, this.#order, ...parameters]);
    } catch (error) {
      const code = error instanceof this.#driver.ErrorReply && codeOf(error);
      throw code === 'NORECORDS' || code === 'NOORDER' ? await this.#missingKey(code === 'NOORDER') : error;
    }
  }

  async #missingKey(hasRecords: boolean): Promise<Unavailable> {
    const remedy = hasRecords
      ? `the values in ${this.#records} are intact, so rebuild it as the guide to backends describes`
      : `the values are lost, so restore both keys from a backup, or delete ${this.#order} to start with an empty store`;
    const missing = hasRecords ? this.#order : this.#records;
    return new Unavailable(`unavailable: the Redis key ${missing} is missing: ${await this.#causeOfLoss()}; ${remedy}`);
  }

  /** Records the head's revision, and warns if it has decreased, which means that data was lost. */
  #noteHead(head: Head): void {
    const [before, revision] = [this.#revision, revisionOf(head)];
    this.#revision = revision;
    if (revision >= before) return;
    const loss = `Redis has lost data: the store ${this.#settings.name} went back from revision ${before} to ${revision}`;
    void this.#causeOfLoss('it was flushed, or the server restarted or failed over').then((cause) =>
      warn(`${loss}: ${cause}`),
    );
  }

  /** Returns the likely cause of a data loss. It is a guess, since Redis does not record which keys it evicted. */
  async #causeOfLoss(otherCause = 'it was evicted or deleted'): Promise<string> {
    const { evictingPolicy, hasEvicted } = await this.#info();
    if (!evictingPolicy || !hasEvicted) return otherCause;
    return `Redis ran out of memory and evicted keys under maxmemory-policy ${evictingPolicy}, which should be noeviction`;
  }

  /** If the user may not run `INFO`, neither durability nor a memory limit is assumed. */
  async #info(): Promise<ServerInfo> {
    const info = await this.#send<Buffer>(['INFO']).then(String, () => '');
    const field = (name: string): string => new RegExp(`^${name}:([\\w-]+)`, 'm').exec(info)?.[1] ?? '';
    const maxMemory = BigInt(parseInt(field('maxmemory')) || 0);
    const policy = field('maxmemory_policy');
    return {
      isAppendOnly: field('aof_enabled') === '1',
      maxMemory,
      evictingPolicy: maxMemory > 0n && policy.startsWith('allkeys') ? policy : undefined,
      hasEvicted: Number(field('evicted_keys')) > 0,
    };
  }

  async #send<Reply>(command: (string | Buffer)[]): Promise<Reply> {
    if (!this.#client.isOpen) {
      this.#client = this.#newClient();
      this.#connecting = this.#client.connect();
    }
    const client = this.#client;
    // The driver has no timeout for a command once it is sent. This timer also keeps the process alive.
    const timer = setTimeout(() => disconnect(client), this.#settings.timeoutMs);
    try {
      await this.#connecting;
      return await client.sendCommand<Reply>(command, { typeMapping: { [BULK_STRING]: Buffer }, timeout: undefined });
    } catch (error) {
      // Reconnect, since a new connection may reach the new primary.
      if (!this.refusal(error) || String(error).includes('READONLY')) disconnect(client);
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  #newClient(): Client {
    const { url, timeoutMs } = this.#settings;
    const socket = { connectTimeout: timeoutMs, reconnectStrategy: false as const };
    const client: Client = this.#driver.createClient({ url, RESP: 2, socket });
    // Pending commands fail with the same error. Without a listener the error event would crash the process.
    client.on('error', () => undefined);
    client.unref();
    return client;
  }
}

function disconnect(client: Client): void {
  if (client.isOpen) client.destroy();
}

/** The error code of a reply, which in Redis's protocol is its first word. */
function codeOf(reply: Error): string {
  return reply.message.split(' ')[0] ?? '';
}
