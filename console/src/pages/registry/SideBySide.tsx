// A side-by-side diff of two versions of a contract. Unchanged lines are folded, and breaking changes are marked.

import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';

import { Badge } from '../../components/Notice';
import { pluralize } from '../../format';
import type { FieldChange, Version } from './items';
import { belongsToChange, linesOf, pairLines, type Line, type Pair } from './lineDiff';

/** The number of unchanged lines shown around each change. */
const CONTEXT = 3;
/** The number of rows shown initially, and added by each "Show more". */
const ROWS = 400;

interface Fold {
  start: number;
  length: number;
  /** The path of the field that contains the first line after the fold. */
  next: string;
}

/** `opened`: the starts of the folds that the user has opened. */
function foldUnchanged(pairs: Pair[], opened: number[]): (Pair | Fold)[] {
  const isFar = pairs.map(
    (_, at) => !pairs.slice(Math.max(at - CONTEXT, 0), at + CONTEXT + 1).some(({ differs }) => differs),
  );
  const runs: (Pair | Fold)[][] = [];
  for (let start = 0; start < pairs.length;) {
    const other = isFar.indexOf(!isFar[start], start);
    const end = other < 0 ? pairs.length : other;
    const folds = isFar[start] && end - start > CONTEXT && !opened.includes(start);
    runs.push(
      folds ? [{ start, length: end - start, next: pairs[end]?.after?.fieldPath ?? '' }] : pairs.slice(start, end),
    );
    start = end;
  }
  return runs.flat();
}

export function SideBySide({
  from,
  to,
  breaking,
}: {
  from: Version;
  to: Version;
  breaking: FieldChange[];
}): JSX.Element {
  const pairs = useMemo(() => pairLines(linesOf(from.document), linesOf(to.document)), [from, to]);
  const [opened, setOpened] = useState<number[]>([]);
  const [shown, setShown] = useState(ROWS);
  const rows = foldUnchanged(pairs, opened);
  const breaks = (line?: Line): boolean =>
    line !== undefined && breaking.some((change) => belongsToChange(line, change));
  const open = (fold: Fold): void => {
    setOpened([...opened, fold.start]);
    setShown(shown + fold.length);
  };
  const pairRow = ({ before, after, differs }: Pair): JSX.Element => {
    const isBreaking = differs && (breaks(before) || breaks(after));
    return (
      <tr key={`${before?.number} ${after?.number}`}>
        <Cell line={before} kind={differs ? 'removed' : 'same'} isBreaking={isBreaking && !after} />
        <Cell line={after} kind={differs ? 'added' : 'same'} isBreaking={isBreaking} />
      </tr>
    );
  };
  const foldRow = (fold: Fold): JSX.Element => (
    <tr key={fold.start}>
      <td class="fold" colSpan={2}>
        <button onClick={() => open(fold)}>
          Show {pluralize(fold.length, 'unchanged line')}
          {fold.next && `, up to ${fold.next}`}
        </button>
      </td>
    </tr>
  );
  return (
    <>
      <div class="table registry-sides">
        <table aria-label="Side by side">
          <thead>
            <tr>
              <th scope="col">{from.version}</th>
              <th scope="col">{to.version}</th>
            </tr>
          </thead>
          <tbody>{rows.slice(0, shown).map((row) => ('start' in row ? foldRow(row) : pairRow(row)))}</tbody>
        </table>
      </div>
      {rows.length > shown && (
        <div class="row">
          <button onClick={() => setShown(shown + ROWS)}>Show more lines</button>
          <span class="quiet">{pluralize(rows.length - shown, 'line')} left</span>
        </div>
      )}
    </>
  );
}

const KINDS = {
  same: { sign: '\u00a0', Text: 'span' },
  removed: { sign: '−', Text: 'del' },
  added: { sign: '+', Text: 'ins' },
} as const;

function Cell({ line, kind, isBreaking }: { line?: Line; kind: keyof typeof KINDS; isBreaking: boolean }): JSX.Element {
  if (!line) return <td class="absent" />;
  const { sign, Text } = KINDS[kind];
  return (
    <td class={kind}>
      <span class="gutter">{`${line.number}\u00a0${sign}`}</span>
      {isBreaking && <Badge tone="bad">breaking</Badge>}
      <Text>{line.text}</Text>
    </td>
  );
}
