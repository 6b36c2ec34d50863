// The dialog that imports a file into a collection. It shows the first documents, and what was assumed, before it sends any.

import { ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Failure } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { bytes, pluralize } from '../../format';
import { Broker, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import type { ReadOptions } from './csv/options';
import { Insertion, parseFile, type ParsedFile } from './importFile';
import { ImportOptions } from './ImportOptions';
import { ObjectTable } from './ObjectTable';
import { refuse } from './refuse';

/** The file is read in the page's memory. */
const MAX_BYTES = 32 << 20;
const PREVIEW_ROWS = 5;

interface ImportProps {
  collection: Collection;
  /** Documents were inserted or skipped; also called if the import then failed, or was cancelled. */
  onDone: (summary: string, refusals: string[]) => void;
}

export function Import({ collection, onDone }: ImportProps): JSX.Element {
  const insertion = useRef<Insertion>(undefined);
  const [done, setDone] = useState<number>();
  const send = async (fields: FormData, closed: AbortSignal): Promise<void> => {
    const current = insertion.current ?? refuse('Nothing was imported: choose a file that can be read.');
    const request = { collection: collection.name, each: fields.has('each') };
    try {
      while (current.done < current.documents.length && !closed.aborted) {
        setDone(current.done);
        await current.sendNextPart((documentsJson) => client(Broker).insert({ ...request, documentsJson }));
      }
    } finally {
      setDone(current.done || undefined);
      if (current.done > 0) onDone(`${current.summary}.`, current.refusals);
    }
  };
  return (
    <ChangeButton
      label="Import"
      title={`Import a file into ${collection.name}`}
      onOpen={() => setDone(undefined)}
      send={send}
    >
      <fieldset class="stack data-import" disabled={done !== undefined}>
        <FileChoice
          schemaJson={collection.schemaJson}
          onParsed={(file) => (insertion.current = file && !file.error ? new Insertion(file.documents) : undefined)}
        />
      </fieldset>
      <label class="data-check">
        <input type="checkbox" name="each" />
        Skip documents that are refused, such as duplicates
      </label>
      {done !== undefined && <progress aria-label="Imported" value={done} max={insertion.current?.documents.length} />}
    </ChangeButton>
  );
}

function FileChoice({
  schemaJson,
  onParsed,
}: {
  schemaJson: string;
  onParsed: (file?: ParsedFile) => void;
}): JSX.Element {
  const [file, setFile] = useState<{ name: string; content: Uint8Array }>();
  const [error, setError] = useState<ConnectError>();
  const [options, setOptions] = useState<ReadOptions>({});
  const choose = async (chosen?: File): Promise<void> => {
    setFile(undefined);
    setError(undefined);
    setOptions({});
    try {
      if (chosen) setFile({ name: chosen.name, content: await bytesOf(chosen) });
    } catch (thrown) {
      setError(ConnectError.from(thrown));
    }
  };
  const parsed = useMemo(() => file && parseFile(file.name, file.content, schemaJson, options), [file, options]);
  useLayoutEffect(() => void onParsed(parsed), [parsed]);
  return (
    <>
      <label>
        File: CSV, TSV, JSON or the output of mongoexport
        <input type="file" required onChange={(event) => choose(event.currentTarget.files?.[0])} />
      </label>
      {error && <Failure error={error} />}
      {parsed && <Preview file={parsed} />}
      {parsed && !parsed.isJson && <ImportOptions titles={parsed.titles} options={options} onChange={setOptions} />}
    </>
  );
}

async function bytesOf(file: File): Promise<Uint8Array> {
  if (file.size > MAX_BYTES) refuse(`The file has more than ${bytes(MAX_BYTES)}: import it with meshstore doc insert.`);
  return new Uint8Array(await file.arrayBuffer());
}

function Preview({ file: { documents, notes, error } }: { file: ParsedFile }): JSX.Element {
  if (error)
    return (
      <Notice tone="bad" title="The file cannot be read">
        {error}
      </Notice>
    );
  return (
    <>
      <p role="status">
        {pluralize(documents.length, 'document')}
        {documents.length > PREVIEW_ROWS && `; the first ${PREVIEW_ROWS}`}:
      </p>
      <ObjectTable label="Preview" objects={documents.slice(0, PREVIEW_ROWS).map(({ json }) => json)} />
      {notes.length > 0 && (
        <Notice tone="warning" title="Check what was assumed">
          <ul>
            {notes.map((note) => (
              <li key={note}>{note}</li>
            ))}
          </ul>
        </Notice>
      )}
    </>
  );
}
