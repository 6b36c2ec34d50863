// Compares the calls of the four clients, as their sources declare them.
//
// What Python or JavaScript has, every client must have, or the gap is listed here with its reason. Rust and Go set no standard:
// they also have the operator's calls, and a method for much that is an option elsewhere.

import { readdirSync, readFileSync } from 'node:fs';

import { describe, expect, test } from 'vitest';

/** Where a client is, what belongs to a type, and the public methods in that. */
const LANGUAGES = {
  python: {
    sources: read('clients/python/meshstore', '.py'),
    block: (type) => String.raw`^class ${type}\b.*\n(?:(?: .*)?\n)*`,
    method: /^ {4}(?:async )?def ([a-z]\w*)/gm,
  },
  javascript: {
    sources: read('clients/javascript/src', '.ts'),
    block: (type) => String.raw`^export class ${type}\b[^]*?^}`,
    method: /(?<!@internal.*\n)^ {2}(?:async |get )?\*?([a-z]\w*)[(<]/gm,
  },
  rust: {
    sources: read('src/client', '.rs'),
    block: (type) => String.raw`^(?:impl|pub trait) ${type}[: ][^]*?^}`,
    method: /^ {4}(?:pub |(?<=pub trait(?:(?!\n\})[^])*))(?:async )?fn (\w+)/gm,
  },
  go: {
    sources: read('clients/go', '.go'),
    block: (type) => String.raw`^func \(\w+ \*?${type}\) \w+`,
    method: /\) ([A-Z]\w*)/g,
  },
};

const GO_STUBS = 'Go wraps what the engine of a mesh needs, and makes other calls with the generated stubs';
const PYTHON_CALL = 'rarely needed in an application; Python reaches it with `call`';
const NO_MESH = 'the package is for applications; engines of a mesh are written in Rust, Python or Go';

/**
 * For each subject and language: the `types` that have the calls, the calls that it has under `names` of its own, and the `gaps`
 * by their reasons. A reason in the place of all that stands for the whole subject.
 */
const SUBJECTS = {
  collections: {
    javascript: { types: ['Collection'] },
    python: {
      types: ['Collection'],
      names: { getEntry: 'entry', tryGet: 'get' },
      gaps: { '`collections` of the client shows all': ['show'] },
    },
    rust: {
      types: ['Documents', 'Find'],
      names: {
        getEntry: 'get',
        tryGet: 'get',
        findOne: 'first',
        grant: 'grantAccess',
        updateOne: 'modify',
        deleteOne: 'deleteJson',
        updateInBatches: 'inBatches',
        deleteInBatches: 'inBatches',
      },
      gaps: {
        "a transaction does it; the others have it for programs that come from MongoDB's drivers": ['bulkWrite'],
      },
    },
    go: GO_STUBS,
  },
  values: {
    javascript: {
      types: ['Namespace'],
      gaps: { 'every backend would need it; `list` and `deleteMany` do the same': ['deletePrefix'] },
    },
    python: {
      types: ['Namespace'],
      names: {
        set: 'put',
        setMany: 'putMany',
        getEntry: 'entry',
        tryGet: 'get',
        list: 'keys',
        listPage: 'keys',
        query: 'find',
        queryPage: 'find',
      },
      gaps: {
        [PYTHON_CALL]: [
          'getEntries',
          'getMetadata',
          'setMetadata',
          'history',
          'restore',
          'explain',
          'createIndex',
          'dropIndex',
          'listIndexes',
        ],
      },
    },
    rust: {
      types: ['Storage'],
      names: { getEntry: 'get', tryGet: 'get', getEntries: 'getMany', listPage: 'list', queryPage: 'query' },
      gaps: {
        '`Client::watch` watches all kinds of data': ['watch'],
        '`Kv::delete_matching` takes a pattern': ['deletePrefix'],
      },
    },
    go: GO_STUBS,
  },
  'locks and leases': {
    javascript: { types: ['Lock', 'Lease'] },
    python: { types: ['Lock', 'Lease'], names: { signal: 'waitLost' }, gaps: { '`with` does it': ['run'] } },
    rust: {
      types: ['Lock', 'LockGuard'],
      names: { signal: 'lost', lost: 'isLost' },
      gaps: { 'dropping the guard does it': ['run'] },
    },
    go: {
      types: ['Lease'],
      names: { signal: 'done', lost: 'err', release: 'revoke' },
      gaps: { [GO_STUBS]: ['run', 'acquire', 'tryAcquire', 'holder'] },
    },
  },
  mailboxes: {
    javascript: {
      types: ['Mailbox', 'Mailboxes', 'Delivery'],
      gaps: {
        [NO_MESH]: ['commit', 'route', 'service'],
        'it is a field of the message': ['content', 'arrivedAt'],
        'the options `signal` and `onStatus` of `run` do it': ['runner'],
      },
    },
    python: {
      types: ['Sender', 'Mailbox', 'Mailboxes', 'Delivery'],
      gaps: { 'a loop over the mailbox does it': ['deliveries'], '`messages` has them': ['trace', 'watch'] },
    },
    rust: {
      types: ['Mailbox', 'Mailboxes', 'Delivery'],
      names: { sendMany: 'send', deliveries: 'next', run: 'runner' },
      gaps: {
        '`stored` has it': ['arrivedAt'],
        '`Messages::trace` does it': ['trace'],
        '`Client::watch` watches all kinds of data': ['watch'],
      },
    },
    go: {
      types: ['Mailbox', 'Delivery', 'Client'],
      names: {
        sendMany: 'sendAll',
        next: 'receive',
        deliveries: 'receive',
        receive: 'receiveBatch',
        commit: 'ack',
        transaction: 'transact',
        run: 'runner',
        trace: 'traceMessage',
        watch: 'watchMessages',
      },
      gaps: { [GO_STUBS]: ['list', 'settings'], 'it is a field': ['content', 'arrivedAt'] },
    },
  },
  'the client': {
    javascript: {
      types: ['Storage', 'Collections', 'Transactions'],
      // The store repeats the calls for values, which are compared above.
      without: ['Namespace'],
      gaps: {
        [NO_MESH]: ['state', 'nodeStates', 'routes', 'config', 'messages', 'topology', 'engine'],
        "the code for all services would enlarge every page's bundle; the HTTP API has them": ['call', 'registry'],
        '`AbortSignal.timeout` does it': ['withDeadline'],
      },
    },
    python: {
      types: ['Data', 'Store', 'Client'],
      names: {
        run: 'transact',
        begin: 'transaction',
        beginTransaction: 'transaction',
        getStatus: 'status',
        listNamespaces: 'namespaces',
      },
      gaps: { '`with` does it': ['commit', 'rollback'], [PYTHON_CALL]: ['createNamespace', 'deleteNamespace'] },
    },
    rust: 'Python and Node.js are bindings of it, and `call_encoded` makes every call of the protos',
    go: GO_STUBS,
  },
};

function read(folder, extension) {
  const root = new URL(`../../../${folder}/`, import.meta.url);
  const files = readdirSync(root, { recursive: true }).filter(
    (file) => file.endsWith(extension) && !/test|generated|examples|backends/.test(file),
  );
  return files.map((file) => readFileSync(new URL(file, root), 'utf8')).join('\n');
}

/** The public methods of some types, in camel case. */
function methodsOf(language, types) {
  const { sources, block, method } = LANGUAGES[language];
  return types.flatMap((type) => {
    const blocks = sources.match(new RegExp(block(type), 'gm')) ?? [];
    const names = blocks.flatMap((text) => [...text.matchAll(method)].map(([, name]) => name));
    expect(names, `the methods of ${type} in ${language}`).not.toEqual([]);
    return names.map(
      (name) => name[0].toLowerCase() + name.slice(1).replaceAll(/_(.)/g, (_, letter) => letter.toUpperCase()),
    );
  });
}

/** The calls of Python and JavaScript together, under JavaScript's names. */
function callsOf({ javascript, python }) {
  const repeated = methodsOf('javascript', javascript.without ?? []);
  const renamed = Object.values(python.names ?? {});
  return new Set([
    ...methodsOf('javascript', javascript.types).filter((name) => !repeated.includes(name)),
    ...methodsOf('python', python.types).filter((name) => !renamed.includes(name)),
    ...Object.keys(python.names ?? {}),
  ]);
}

describe.each(Object.entries(SUBJECTS))('%s', (_, clients) => {
  const compared = Object.keys(LANGUAGES).filter((language) => typeof clients[language] !== 'string');

  test.each(compared)('%s lacks exactly the calls that are listed', (language) => {
    const { types, names = {}, gaps = {} } = clients[language];
    const methods = methodsOf(language, types);
    const lacking = [...callsOf(clients)].filter((call) => !methods.includes(names[call] ?? call));
    expect(lacking.toSorted()).toEqual(Object.values(gaps).flat().toSorted());
  });
});
