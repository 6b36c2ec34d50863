// The dialog that imports a file into a collection. Before importing, it previews the first documents and the
// notes on how the file was read.

import type { JSX } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { ChangeButton } from '../../components/ChangeButton';
import { Loaded } from '../../components/Loaded';
import { Notice } from '../../components/Notice';
import { bytes, pluralize } from '../../format';
import type { Collection } from '../../generated/meshstore/v1/broker_pb';
import { useRead } from '../../shell/read';
import { ImportOptions } from './ImportOptions';
import { Insertion } from './insertion';
import { members } from './json';
import { parseFile, type ImportSource, type ParsedFile, type ReadOptions } from './notation';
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
  // It outlives the dialog, so that an import that has stopped is not begun again by accident.
  const [insertion, setInsertion] = useState<Insertion>();
  const [done, setDone] = useState(0);
  const [isSending, setSending] = useState(false);
  const send = async (fields: FormData, closed: AbortSignal): Promise<void> => {
    const current = insertion ?? (await beginInsertion(source.current, fields.has('asNew'), closed));
    setInsertion(current);
    setSending(true);
    try {
      while (!current.isFinished && !closed.aborted) {
        setDone(current.done);
        await current.sendNextBatch(fields.has('each'));
      }
    } finally {
      setSending(false);
      setDone(current.done);
      if (!current.isPartial) forget(current);
      if (current.done > 0) onDone(`${current.summary}.`, current.refusals);
    }
  };
  const forget = (current: Insertion): void => {
    current.close();
    setInsertion((last) => (last === current ? undefined : last));
  };
  return (
    <ChangeButton label="Import" title={`Import a file into ${collection.name}`} send={send}>
      <fieldset class="stack data-import" hidden={!!insertion} disabled={!!insertion}>
        <FileChoice collection={collection} onChange={(chosen) => (source.current = chosen)} />
        {lossOfExport(collection) && (
          <label class="data-check">
            <input type="checkbox" name="asNew" />
            Import as new documents
          </label>
        )}
      </fieldset>
      {insertion && (
        <>
          <div class="row apart">
            <p role="status">
              {insertion.fileName}: {insertion.summary}.
            </p>
            <button type="button" disabled={isSending} onClick={() => forget(insertion)}>
              Give up the rest
            </button>
          </div>
          <progress aria-label="Imported" value={done} max={insertion.documents.length} />
        </>
      )}
      <label class="data-check">
        <input type="checkbox" name="each" />
        Skip documents that are refused, such as duplicates
      </label>
    </ChangeButton>
  );
}

async function beginInsertion(
  source: ImportSource | undefined,
  asNew: boolean,
  signal: AbortSignal,
): Promise<Insertion> {
  const parsed = source && (await parseFile(checked(source), { signal }));
  if (!parsed || parsed.error) refuse('Nothing was imported: choose a file that can be read.');
  const loss = lossOfExport(source.collection);
  if (loss && !asNew && parsed.documents.some(({ json }) => members(json).has('_id'))) {
    refuse(
      `Nothing was imported: the documents have IDs, like an export, but ${loss}. ` +
        'Restore them with meshstore backup extract, or check “Import as new documents”.',
    );
  }
  return new Insertion(source.collection.name, source.file.name, parsed.documents);
}

/** What exported documents would lose by being inserted into this collection. */
function lossOfExport({ schemaJson, settings }: Collection): string | undefined {
  if (members(schemaJson).has('ownerField')) return 'it does not say who inserted them, so their owners could change';
  return settings?.ttlMs ? 'their time to live would start over' : undefined;
}

/** Rejects oversized and unsupported files without uploading them. */
function checked(source: ImportSource): ImportSource {
  const { name, size } = source.file;
  if (size > MAX_BYTES) refuse(`The file has more than ${bytes(MAX_BYTES)}: import it with meshstore doc insert.`);
  if (/\.(ya?ml|toml|xml|html?)$/i.test(name)) refuse('The file is not CSV, TSV or JSON: convert it to one of these.');
  return source;
}

interface FileChoiceProps {
  collection: Collection;
  onChange: (source?: ImportSource) => void;
}

function FileChoice({ collection, onChange }: FileChoiceProps): JSX.Element {
  const [choices, setChoices] = useState(0);
  const [file, setFile] = useState<File>();
  const [options, setOptions] = useState<ReadOptions>({});
  const choose = (chosen?: File): void => {
    setChoices(choices + 1);
    setFile(chosen);
    setOptions({});
  };
  const source = file && { file, collection, options };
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
      {preview.value && <ImportOptions key={choices} file={preview.value} options={options} onChange={setOptions} />}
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
        <Notice tone="warning" title="Check how the file was read">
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
