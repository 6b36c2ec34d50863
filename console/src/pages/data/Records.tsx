// What the nodes of a mesh store: messages by sender and receiver, and state and configuration by key.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';

import { Empty } from '../../components/Notice';
import { Mesh } from '../../generated/meshstore/v1/mesh_pb';
import { client } from '../../shell/api';
import type { Route } from '../../shell/route';
import type { Item } from './items';
import { Listing } from './Listing';
import { Search } from './Search';
import { CONFIGURATION, MESSAGES, STATE, messageItem, stateItem } from './sources';

export function Messages({ query }: Route): JSX.Element {
  const from = query.get('from') || undefined;
  const to = query.get('to') || undefined;
  const which = [from && ` from ${from}`, to && ` to ${to}`].filter(Boolean).join('');
  const command = which ? undefined : 'meshstore message store --from node-1 --to node-2 hello';
  return (
    <>
      <Search fields={{ from: 'Sender', to: 'Receiver' }} />
      <Listing
        source={MESSAGES}
        queryKey={[from, to]}
        fetcher={async (request, call) => {
          const page = await client(Mesh).listMessages({ from, to, page: request }, call);
          return { ...page, items: page.messages.map(messageItem) };
        }}
        empty={<Empty command={command}>There are no messages{which}.</Empty>}
      />
    </>
  );
}

function NoKeys({ prefix, what, command }: { prefix: string; what: string; command: string }): JSX.Element {
  return prefix ? (
    <Empty>No key begins with {prefix}.</Empty>
  ) : (
    <Empty command={command}>There is no {what} yet.</Empty>
  );
}

export function State({ query }: Route): JSX.Element {
  const prefix = query.get('prefix') ?? '';
  return (
    <>
      <Search fields={{ prefix: 'Key begins with' }} />
      <Listing
        source={STATE}
        queryKey={[prefix]}
        fetcher={async (request, call) => {
          const page = await client(Mesh).listState({ prefix, page: request }, call);
          return { ...page, items: page.values.map(stateItem) };
        }}
        empty={<NoKeys prefix={prefix} what="state" command="meshstore state put greeting hello" />}
      />
    </>
  );
}

/** Each configuration value needs a separate call, so pages are kept short, even for downloads. */
const PARALLEL_READS = 50;

/** Reads a listed configuration key. The list has only keys, so the value may have been deleted since. */
function valueOf(key: string): Promise<Item | never[]> {
  return CONFIGURATION.read(key).catch((thrown: unknown) => {
    if (ConnectError.from(thrown).code === Code.NotFound) return [];
    throw thrown;
  });
}

export function Configuration({ query }: Route): JSX.Element {
  const prefix = query.get('prefix') ?? '';
  return (
    <>
      <Search fields={{ prefix: 'Key begins with' }} />
      <Listing
        source={CONFIGURATION}
        queryKey={[prefix]}
        fetcher={async ({ cursor }, call) => {
          const page = await client(Mesh).listConfigKeys({ prefix, page: { cursor, limit: PARALLEL_READS } }, call);
          return { ...page, items: (await Promise.all(page.keys.map(valueOf))).flat() };
        }}
        empty={<NoKeys prefix={prefix} what="configuration" command="meshstore config save retries 3" />}
      />
    </>
  );
}
