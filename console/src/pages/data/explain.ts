// How a query was executed, in plain words.

import type { QueryExplanation } from '../../generated/meshstore/v1/storage_pb';
import { counted } from '../../parts/format';

/** Queries that examine fewer items are fast enough. The same bounds as in `meshstore data analyze`. */
export const EXAMINED = 100n;
/** Queries that examine fewer items for each result have a suitable index. */
export const IN_VAIN = 10n;

function way({ access }: QueryExplanation, noun: string): string {
  const keys = noun === 'document' ? 'ids' : 'keys';
  if (access.case === 'scan') return `No index was used: the node went through the ${noun}s one by one.`;
  if (access.case !== 'index') return `The node went straight to the ${keys} that the filter names.`;
  const { name, fields, ordered } = access.value;
  if (fields === 0) return `The node followed the index ${name}${ordered ? ', which has the wanted order' : ''}.`;
  return `The index ${name} narrowed the search by ${counted(fields, 'field')}${ordered ? ', and gave the order' : ''}.`;
}

export function explained(explanation: QueryExplanation, noun: string): string {
  const { access, valuesExamined, returned, sorted, building } = explanation;
  if (!access.case) return `You may see only some of these ${noun}s, so the node does not tell how it found them.`;
  const sentences = [
    way(explanation, noun),
    `It read ${counted(valuesExamined, noun)} to show ${returned}${sorted ? ', and sorted the matches in memory' : ''}.`,
    building.length > 0 && `Still being built, and so not used: ${building.join(', ')}.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

export function isWasteful({ valuesExamined, returned }: QueryExplanation): boolean {
  return valuesExamined >= EXAMINED && valuesExamined >= IN_VAIN * returned;
}
