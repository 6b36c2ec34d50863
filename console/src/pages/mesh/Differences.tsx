// What differs between two revisions, as a list.

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';

import { count } from '../../format';
import { MARK_SIGNS, type Difference } from './network';

const INITIAL_ROWS = 30;

export function Differences({ differences }: { differences: Difference[] }): JSX.Element {
  const [limit, setLimit] = useState(INITIAL_ROWS);
  if (differences.length === 0) return <p class="quiet">Nothing differs.</p>;
  return (
    <>
      <ul class="mesh-differences" aria-label="Differences">
        {differences.slice(0, limit).map(({ id, kind, name, mark, fields, isJoinKeyChanged }) => (
          <li key={id}>
            <span class={`mesh-mark ${mark}`} aria-hidden="true">
              {MARK_SIGNS[mark]}
            </span>
            <div>
              <span class="quiet">
                {mark} {kind}
              </span>{' '}
              <strong>{name}</strong>
              {fields.map((field) => (
                <div key={field.name}>
                  {field.name} from {field.before || 'none'} to <strong>{field.after || 'none'}</strong>
                </div>
              ))}
              {isJoinKeyChanged && <div>The join key was changed</div>}
            </div>
          </li>
        ))}
      </ul>
      {differences.length > limit && (
        <button type="button" onClick={() => setLimit(limit * 5)}>
          Show more of {count(differences.length)}
        </button>
      )}
    </>
  );
}
