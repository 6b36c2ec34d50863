// The dialogs that create collections, namespaces, documents and keys. Each is refused if the name is taken.

import { Code, ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Broker } from '../../generated/meshstore/v1/broker_pb';
import { Storage } from '../../generated/meshstore/v1/storage_pb';
import { client } from '../../shell/api';
import { hrefOf, navigate } from '../../shell/route';
import { truncate } from './Content';
import { Editor } from './Editor';
import type { Source } from './items';

function NameField({ label, placeholder }: { label: string; placeholder?: string }): JSX.Element {
  return (
    <label>
      {label}
      <input
        name="name"
        placeholder={placeholder}
        required
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
      />
    </label>
  );
}

export function NewCollection(): JSX.Element {
  const send = async (fields: FormData): Promise<void> => {
    // Declaring nothing but the name leaves an existing collection as it is.
    const collection = String(fields.get('name')).trim();
    const { created, collectionId } = await client(Broker).requestCollection({ collection });
    if (!created) throw new ConnectError(`The collection ${collectionId} exists already.`, Code.AlreadyExists);
    navigate(hrefOf(['data', 'collections', collectionId]));
  };
  return (
    <ChangeButton label="New collection" title="New collection" verb="Create" send={send}>
      <NameField label="Name" placeholder="shop.orders" />
      <p class="quiet">
        The part before the dot is the service that owns it. <code>meshstore broker declare</code> adds a schema and
        indexes.
      </p>
    </ChangeButton>
  );
}

export function NewNamespace(): JSX.Element {
  const send = async (fields: FormData): Promise<void> => {
    const name = String(fields.get('name')).trim();
    await client(Storage).createNamespace({ name });
    navigate(hrefOf(['data', 'namespaces', name]));
  };
  return (
    <ChangeButton label="New namespace" title="New namespace" verb="Create" send={send}>
      <NameField label="Name" placeholder="sessions" />
    </ChangeButton>
  );
}

/** `onDone` receives a message that says what was created. */
export function NewItem({ source, onDone }: { source: Source; onDone: (summary: string) => void }): JSX.Element | null {
  const draft = useRef('');
  const { create } = source;
  if (!create) return null;
  const noun = source.noun === 'document' ? 'document' : 'key';
  const send = async (fields: FormData): Promise<void> => {
    const key = await create(draft.current, String(fields.get('name') ?? ''));
    onDone(`The ${noun} ${truncate(key)} was created.`);
  };
  return (
    <ChangeButton
      label={`New ${noun}`}
      title={`New ${noun} in ${source.name}`}
      verb="Create"
      onOpen={() => (draft.current = noun === 'document' ? '{\n  \n}' : '')}
      send={send}
    >
      {noun === 'key' && <NameField label="Key" />}
      <Editor
        initialText={() => draft.current}
        isJson={noun === 'document'}
        onInput={(text) => (draft.current = text)}
      />
      <p class="quiet">{source.createNote}</p>
    </ChangeButton>
  );
}
