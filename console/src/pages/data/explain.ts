// The query plan (EXPLAIN), in plain words.

import { pluralize } from '../../format';
import type { QueryExplanation } from '../../generated/meshstore/v1/storage_pb';

/** Queries that examine fewer items are fast enough. Both thresholds match `meshstore data analyze`. */
export const COSTLY_EXAMINED = 100n;
/** Queries that examine fewer items for each result have a suitable index. */
export const COSTLY_EXAMINED_PER_RESULT = 10n;

export function describeAccessPath({ access }: QueryExplanation, noun: string): string {
  const keys = noun === 'document' ? 'ids' : 'keys';
  if (access.case === 'scan') return `No index was used: the node went through the ${noun}s one by one.`;
  if (access.case !== 'index') return `The node went straight to the ${keys} that the filter names.`;
  const { name, fields, ordered } = access.value;
  if (fields === 0) return `The node followed the index ${name}${ordered ? ', which has the wanted order' : ''}.`;
  return `The index ${name} narrowed the search by ${pluralize(fields, 'field')}${ordered ? ', and gave the order' : ''}.`;
}

export function describePlan(explanation: QueryExplanation, noun: string): string {
  const { access, valuesExamined, returned, sorted, building } = explanation;
  if (!access.case) return `You may see only some of these ${noun}s, so the node does not tell how it found them.`;
  const sentences = [
    describeAccessPath(explanation, noun),
    `It read ${pluralize(valuesExamined, noun)} to show ${returned}${sorted ? ', and sorted the matches in memory' : ''}.`,
    building.length > 0 && `Still being built, and so not used: ${building.join(', ')}.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

export function isWasteful({ valuesExamined, returned }: QueryExplanation): boolean {
  return valuesExamined >= COSTLY_EXAMINED && valuesExamined >= COSTLY_EXAMINED_PER_RESULT * returned;
}
