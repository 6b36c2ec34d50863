// The dialog that imports a file into a collection. Before importing, it previews the first documents and any
// assumptions made while parsing.

import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { bytes, pluralize } from '../../format';
import { Broker, type Collection } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { useRead } from '../../shell/read';
import { ImportOptions } from './ImportOptions';
import { Insertion } from './insertion';
import { parseFile, type FileDocument, type ImportSource, type ParsedFile, type ReadOptions } from './notation';
import { ObjectTable } from './ObjectTable';
import { refuse } from './refuse';

/** The file size limit: the node parses the file in memory, and the page holds all its documents. */
const MAX_BYTES = 32 << 20;
const PREVIEW_ROWS = 5;

interface ImportProps {
  collection: Collection;
  /** Called if any documents were inserted or skipped, even if the import then failed or was cancelled. */
  onDone: (summary: string, refusals: string[]) => void;
}

export function Import({ collection, onDone }: ImportProps): JSX.Element {
  const source = useRef<ImportSource>(undefined);
  const insertion = useRef<Insertion>(undefined);
  const choose = (chosen?: ImportSource): void => {
    source.current = chosen;
    insertion.current = undefined;
  };
  const [done, setDone] = useState<number>();
  const send = async (fields: FormData, closed: AbortSignal): Promise<void> => {
    const current = insertion.current ?? new Insertion(await allDocuments(source.current, closed));
    insertion.current = current;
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
        <FileChoice schemaJson={collection.schemaJson} onChange={choose} />
      </fieldset>
      <label class="data-check">
        <input type="checkbox" name="each" />
        Skip documents that are refused, such as duplicates
      </label>
      {done !== undefined && <progress aria-label="Imported" value={done} max={insertion.current?.documents.length} />}
    </ChangeButton>
  );
}

async function allDocuments(source: ImportSource | undefined, signal: AbortSignal): Promise<FileDocument[]> {
  const parsed = source && (await parseFile(checked(source), { signal }));
  if (!parsed || parsed.error) refuse('Nothing was imported: choose a file that can be read.');
  return parsed.documents;
}

/** Rejects oversized and unsupported files without uploading them. */
function checked(source: ImportSource): ImportSource {
  const { name, size } = source.file;
  if (size > MAX_BYTES) refuse(`The file has more than ${bytes(MAX_BYTES)}: import it with meshstore doc insert.`);
  if (/\.(ya?ml|toml|xml|html?)$/i.test(name)) refuse('The file is not CSV, TSV or JSON: convert it to one of these.');
  return source;
}

interface FileChoiceProps {
  schemaJson: string;
  onChange: (source?: ImportSource) => void;
}

function FileChoice({ schemaJson, onChange }: FileChoiceProps): JSX.Element {
  const [choices, setChoices] = useState(0);
  const [file, setFile] = useState<File>();
  const [options, setOptions] = useState<ReadOptions>({});
  const choose = (chosen?: File): void => {
    setChoices(choices + 1);
    setFile(chosen);
    setOptions({});
  };
  const source = file && { file, schemaJson, options };
  useLayoutEffect(() => onChange(source), [file, options]);
  const preview = useRead(async (call) => source && parseFile(checked(source), call, PREVIEW_ROWS), [choices], {
    reloadOn: options,
  });
  return (
    <>
      <label>
        File: CSV, TSV, JSON or the output of mongoexport
        <input type="file" required onChange={(event) => choose(event.currentTarget.files?.[0])} />
      </label>
      {file && <Loaded read={preview}>{(parsed) => parsed && <Preview name={file.name} file={parsed} />}</Loaded>}
      {preview.value?.isTable && (
        <ImportOptions titles={preview.value.titles} options={options} onChange={setOptions} />
      )}
    </>
  );
}

function Preview({ name, file: { count, documents, notes, error } }: { name: string; file: ParsedFile }): JSX.Element {
  if (error)
    return (
      <Notice tone="bad" title="The file cannot be read">
        {name}: {error}
      </Notice>
    );
  return (
    <>
      <p role="status">
        {pluralize(count, 'document')}
        {count > PREVIEW_ROWS && `; the first ${PREVIEW_ROWS}`}:
      </p>
      <ObjectTable label="Preview" objects={documents.map(({ json }) => json)} />
      {notes.length > 0 && (
        <Notice tone="warning" title="Check what was assumed">
          <ul>
            {notes.map((note) => (
              <li key={note}>
                {name}: {note}
              </li>
            ))}
          </ul>
        </Notice>
      )}
    </>
  );
}
