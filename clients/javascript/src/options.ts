// The options of `open`.

import { databaseUrl, publicUrl } from './database-url.js';
import { invalid, LONGEST_DEADLINE_MS } from './errors.js';
import {
  between,
  callback,
  flag,
  headerValue,
  isBytes,
  unchecked,
  listOf,
  members,
  nonEmptyText,
  object,
  oneOf,
  required,
  type Check,
} from './input.js';

/** Certificates and keys in PEM: their content, not their paths. */
export interface Tls {
  /** The cluster's CA certificate. */
  ca: string | Uint8Array;
  /** A client certificate, as an alternative to a token. Requires `key`. */
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
}

/** The paths of the files that {@link Tls} describes. They are reloaded when they change. */
export interface TlsFiles {
  ca: string;
  cert?: string;
  key?: string;
}

/** The options of every backend. */
interface CommonOptions {
  /**
   * Results have no `toJSON`, so a replacer of `JSON.stringify` sees each `bigint` and `Map`, and has to convert them.
   *
   * Without a replacer, `JSON.stringify` then throws on a revision. The rows of `meshstore/data` are unaffected.
   */
  plainResults?: boolean;
}

export interface ClusterOptions extends CommonOptions {
  backend: 'cluster';
  /** The client addresses of nodes: `host:port`, `http://host:port` or `https://host:port`. */
  addresses?: readonly string[];
  /** Instead of `addresses`: a connection string like `meshstore://node-1,node-2/?read=stale`. Not available in browsers. */
  url?: string;
  /** The timeout of each call in milliseconds, including retries; at most 300,000. Default: 10,000. */
  deadlineMs?: number;
  /** Your token. It is sent only over TLS. */
  token?: string;
  /** Instead of `token`: the path of a file, which is reloaded when it changes. Not available in browsers. */
  tokenFile?: string;
  /**
   * Instead of `token`, in the browser entry point. It is called for each request, so it should cache the token. If the token is
   * rejected, it is called once more, with `refresh`. If it throws, it is retried until the deadline, unless it throws
   * `Unauthenticated`.
   */
  getToken?: (request: { refresh: boolean }) => string | Promise<string>;
  /** Not available in browsers, which use their own trusted CAs. */
  tls?: Tls;
  /** Instead of `tls`. */
  tlsFiles?: TlsFiles;
  /** The SPIFFE ID that nodes must present, such as `spiffe://prod/meshstore/node/*`. It replaces hostname verification. */
  serverId?: string;
  /** The service that owns collections whose names have no dot. Default: the service in your token or certificate. */
  service?: string;
  /** Returns the W3C header `traceparent` of your current span, if there is one. The nodes' spans then become its children. */
  traceparent?: () => string | undefined;
  /** Returns the W3C header `tracestate` that goes with `traceparent`. */
  tracestate?: () => string | undefined;
}

interface EmbeddedOptions extends CommonOptions {
  /** The service that owns collections whose names have no dot. */
  service?: string;
}

interface MemoryOptions extends EmbeddedOptions {
  /** The maximum number of values across all namespaces. A write beyond it throws `QuotaExceeded`. Default: no limit. */
  capacity?: number;
}

/** A store inside an existing database. Requires the package `pg`, `mongodb` or `redis`. */
export interface DatabaseOptions extends CommonOptions {
  backend: 'postgresql' | 'mongodb' | 'redis';
  /** The connection string, as the driver takes it. */
  url: string;
  /** The name of the store's table or collection, or its key prefix. Default: `meshstore`. */
  name?: string;
  /** The timeout of each call in milliseconds, including retries; at most 300,000. Default: 10,000. */
  deadlineMs?: number;
  /** Only for `postgresql`: the maximum number of connections, at most 1,000. Default: 10. */
  poolSize?: number;
  /** Only for `redis`: accepts a server whose `maxmemory-policy` can evict the whole store, as for a cache. */
  allowEviction?: boolean;
}

/** Browsers have `indexeddb` and `cluster`. Node.js has all but `indexeddb`. */
export type Options =
  | ({ backend: 'memory' } & MemoryOptions)
  | ({ backend: 'file' | 'sqlite'; path: string } & EmbeddedOptions)
  | ({ backend: 'indexeddb'; name?: string } & CommonOptions)
  | DatabaseOptions
  | ClusterOptions;

export interface Config {
  readonly backend: Options['backend'];
  readonly options: Readonly<Record<string, unknown>>;
}

/** Validates an address. Error messages quote addresses, so they must not contain credentials. */
const address: Check<string> = (value, argument) => {
  const given = nonEmptyText(value, argument);
  if (/@|token=/i.test(given)) throw invalid(argument, 'must not contain credentials; use the option token');
  return given;
};

const pem: Check<string> = (value, argument) =>
  isBytes(value) ? new TextDecoder().decode(value) : nonEmptyText(value, argument);

/** `part` checks each certificate or key. */
function tls(part: Check<string>): Check<TlsFiles> {
  return (value, argument) => {
    const { ca, cert, key } = members(value, { ca: part, cert: part, key: part }, argument);
    if ((cert === undefined) !== (key === undefined))
      throw invalid(argument, 'must have both cert and key, or neither');
    return { ca: required(ca, `${argument}.ca`), cert, key };
  };
}

/** Trims the token, since it is usually read from a file that ends with a line break. */
const token: Check<string> = (value, argument) => headerValue(nonEmptyText(value, argument).trim(), argument);

const getToken: Check<NonNullable<ClusterOptions['getToken']>> = (value, argument) => {
  const get = callback(value, argument);
  return async (request) => token(await get(request), `${argument}()`);
};

/** As the W3C standard requires, an invalid header is dropped and does not fail the call. */
function traceHeader(valid: RegExp): Check<() => string | undefined> {
  return (value, argument) => {
    const get = callback(value, argument);
    return () => {
      const given = get();
      return typeof given === 'string' ? valid.exec(given)?.[0] : undefined;
    };
  };
}

const traceparent = traceHeader(/^[-0-9a-f]+$/);
/** Keeps the complete entries within the first 512 characters, as much as the W3C standard asks to propagate. */
const tracestate = traceHeader(/^[\t -~]{1,512}(?=,|$)/);

const deadlineMs = between(1, LONGEST_DEADLINE_MS);
const poolSize = between(1, 1_000);
const capacity = between(1, 2 ** 32 - 1);

const COMMON = { backend: unchecked, plainResults: flag };

function cluster(given: unknown): ClusterOptions {
  const checks = {
    ...COMMON,
    addresses: listOf(address),
    url: address,
    deadlineMs,
    token,
    tokenFile: nonEmptyText,
    getToken,
    tls: tls(pem),
    tlsFiles: tls(nonEmptyText),
    serverId: nonEmptyText,
    service: nonEmptyText,
  };
  const options = members(given, { ...checks, traceparent, tracestate });
  if (options.url !== undefined && options.addresses) throw invalid('url', 'cannot be combined with addresses');
  if (options.url === undefined && !options.addresses?.length) {
    throw invalid('addresses', "must name at least one node, like ['127.0.0.1:7401']");
  }
  const [first, second] = (['token', 'tokenFile', 'getToken'] as const).filter((name) => options[name]);
  if (second) throw invalid(second, `cannot be combined with ${first}`);
  if (options.tls && options.tlsFiles) throw invalid('tlsFiles', 'cannot be combined with tls');
  if (options.serverId && !options.tls && !options.tlsFiles) throw invalid('serverId', 'needs tls or tlsFiles');
  return { ...options, backend: 'cluster' };
}

const EMBEDDED = { ...COMMON, service: nonEmptyText };

function onDisk(backend: 'file' | 'sqlite'): (given: unknown) => Options {
  return (given) => {
    const options = members(given, { ...EMBEDDED, path: nonEmptyText });
    return { ...options, backend, path: required(options.path, 'path') };
  };
}

/** Restricts the name, because it becomes part of SQL statements and PostgreSQL truncates long names. */
const storeName: Check<string> = (value, argument) => {
  const name = nonEmptyText(value, argument);
  if (!/^[\w-]{1,48}$/.test(name)) throw invalid(argument, 'must have at most 48 of the characters A-Z a-z 0-9 _ -');
  return name;
};

function inDatabase(backend: DatabaseOptions['backend'], schemes: string[]): (given: unknown) => Options {
  return (given) => {
    const checks = { ...COMMON, url: databaseUrl(schemes), name: storeName, deadlineMs };
    const own = { postgresql: { poolSize }, mongodb: {}, redis: { allowEviction: flag } }[backend];
    const options = members(given, { ...checks, ...(own as object) });
    return { ...options, backend, url: required(options.url, 'url') };
  };
}

const readerOf = oneOf<(given: unknown) => Options>({
  memory: (given) => ({ ...members(given, { ...EMBEDDED, capacity }), backend: 'memory' }),
  file: onDisk('file'),
  sqlite: onDisk('sqlite'),
  indexeddb: (given) => ({ ...members(given, { ...COMMON, name: nonEmptyText }), backend: 'indexeddb' }),
  postgresql: inDatabase('postgresql', ['postgresql', 'postgres']),
  mongodb: inDatabase('mongodb', ['mongodb', 'mongodb+srv']),
  redis: inDatabase('redis', ['redis', 'rediss']),
  cluster,
});

/** Validates the options of `open` for the backend that they name. */
export function checkOptions(given: unknown): Options {
  return readerOf(object(given, 'options')['backend'], 'backend')(given);
}

/** The options without secrets and functions. */
export function publicConfig({ backend, ...options }: Options): Config {
  const hidden = ['token', 'getToken', 'tls', 'traceparent', 'tracestate'];
  const visible = Object.fromEntries(Object.entries(options).filter(([option]) => !hidden.includes(option)));
  if (backend !== 'cluster' && 'url' in options && options.url) visible['url'] = publicUrl(options.url);
  return { backend, options: visible };
}
