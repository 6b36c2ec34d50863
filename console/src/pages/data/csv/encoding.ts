// From the bytes of a file to its text.

import { refuse } from '../refuse';
import { shown } from './records';

export function decode(bytes: Uint8Array, encoding: string | undefined, notes: string[]): string {
  const head = String.fromCharCode(...bytes.subarray(0, 4));
  if (['PK\x03\x04', '\xd0\xcf\x11\xe0'].includes(head)) {
    refuse(
      'the file is a workbook or another archive, not text: in the spreadsheet, choose File > Save As (or Export, or ' +
        'Download) and the format CSV UTF-8',
    );
  }
  const known = unicodeEncoding(head) ?? encoding;
  try {
    return new TextDecoder(known, { fatal: true }).decode(bytes);
  } catch {
    if (known) refuse(`the file is not in the encoding ${known}`);
  }
  if (!looksWestern(bytes)) refuse('the file is not UTF-8: save the file as UTF-8, or choose its encoding');
  const text = new TextDecoder('windows-1252').decode(bytes);
  const sample = shown(/[a-zA-Z]{0,40}\P{ASCII}[a-zA-Z\P{ASCII}]*/u.exec(text)?.[0]);
  notes.push(`the file is not UTF-8, and is read as windows-1252; if ${sample} is wrong, choose the encoding`);
  return text;
}

/** By the byte order mark, or by the zero bytes of UTF-16. */
function unicodeEncoding(head: string): string | undefined {
  if (head.startsWith('\xef\xbb\xbf')) return 'utf-8';
  if (head.startsWith('\xff\xfe') || (head[1] === '\0' && head[3] === '\0')) return 'utf-16le';
  if (head.startsWith('\xfe\xff') || (head[0] === '\0' && head[2] === '\0')) return 'utf-16be';
  return undefined;
}

const UNASSIGNED = new Set([0, 0x81, 0x8d, 0x8f, 0x90, 0x9d]);

/** Whether bytes look like what Excel saves in Western Europe and the Americas. Other scripts have long runs outside ASCII. */
function looksWestern(bytes: Uint8Array): boolean {
  let run = 0;
  return bytes.every((byte, index) => {
    run = byte < 0x80 ? 0 : run + 1;
    const isUtf8 = run === 2 && byte <= 0xbf && [0xc2, 0xc3].includes(bytes[index - 1] ?? 0);
    return run <= 2 && !isUtf8 && !UNASSIGNED.has(byte);
  });
}
