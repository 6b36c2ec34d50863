// Downloads all pages of a list as one file. JSON keeps the stored text; CSV is made safe to open in a spreadsheet.

import { ConnectError } from '@connectrpc/connect';
import type { JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import { Failure } from '../../components/Loaded';
import { pluralize } from '../../format';
import { allPages } from '../../shell/api';
import { toTable } from './notation';
import { refuse } from './refuse';

/** The size limit of a download, which is assembled in memory. */
const MAX_CHARACTERS = 128 << 20;

/** The CSV separator that spreadsheets expect in the user's locale. */
const LOCAL_SEPARATOR = (1.5).toLocaleString().includes(',') ? ';' : ',';

const APOSTROPHE_NOTE = "Text that looks like a number or a formula begins with ', which Import removes again.";

interface DownloadsProps {
  name: string;
  noun: string;
  /** Reads a page of JSON objects. */
  fetcher: (cursor: string, call: { signal: AbortSignal }) => Promise<{ items: string[]; nextCursor: string }>;
}

export function Downloads({ name, noun, fetcher }: DownloadsProps): JSX.Element {
  const [separator, setSeparator] = useState<string>(LOCAL_SEPARATOR);
  const [status, setStatus] = useState<string | ConnectError>('');
  const running = useRef<AbortController>(undefined);
  useEffect(() => () => running.current?.abort(), []);
  const download = async (format: string): Promise<void> => {
    running.current?.abort();
    running.current = new AbortController();
    const { signal } = running.current;
    try {
      const objects = await readAll(fetcher, signal, (read) => setStatus(`${pluralize(read, noun)} read…`));
      const content =
        format === 'JSON' ? `[\n${objects.join(',\n')}\n]\n` : await toTable(objects, separator, { signal });
      save(`${name.replace(/[^\w.-]+/g, '_')}.${format.toLowerCase()}`, content);
      setStatus(`${pluralize(objects.length, noun)} downloaded${format === 'JSON' ? '' : `. ${APOSTROPHE_NOTE}`}`);
    } catch (thrown) {
      if (!signal.aborted) setStatus(ConnectError.from(thrown));
    }
  };
  return (
    <div class="row data-downloads">
      <span class="quiet" role="status">
        {typeof status === 'string' && status}
      </span>
      {['JSON', separator === '\t' ? 'TSV' : 'CSV'].map((format) => (
        <button key={format} title={`The ${noun}s of all pages`} onClick={() => download(format)}>
          Download {format}
        </button>
      ))}
      <select
        aria-label="Separator of downloads"
        value={separator}
        onChange={(event) => setSeparator(event.currentTarget.value)}
      >
        <option value=",">commas, 1.5</option>
        <option value=";">semicolons, 1,5</option>
        <option value={'\t'}>tabs, 1.5</option>
      </select>
      {status instanceof ConnectError && <Failure error={status} />}
    </div>
  );
}

function readAll(
  fetcher: DownloadsProps['fetcher'],
  signal: AbortSignal,
  onProgress: (read: number) => void,
): Promise<string[]> {
  let read = 0;
  let characters = 0;
  return allPages(async (cursor) => {
    onProgress(read);
    const page = await fetcher(cursor, { signal });
    read += page.items.length;
    characters += page.items.reduce((sum, json) => sum + json.length, 0);
    if (characters > MAX_CHARACTERS)
      refuse('This is too much for a download: narrow it, or use the meshstore command.');
    return page;
  });
}

function save(fileName: string, content: BlobPart): void {
  const anchor = document.createElement('a');
  anchor.href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  anchor.download = fileName;
  anchor.click();
  // Revoke the URL later, since the browser may read the file some time after the click.
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
