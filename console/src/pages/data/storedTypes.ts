// Finds the types that fields have in the stored documents, which the columns of an imported table must keep.

import { Broker } from '../../generated/meshstore/v1/broker_pb';
import { client } from '../../shell/api';
import { members, typeOf, type JsonType } from './json';

/** How many documents are read to see the type of a field. */
const SAMPLE_DOCUMENTS = 20;
/** How many fields one filter asks for, well below the limit on its conditions. */
const FIELDS_PER_FILTER = 100;
/** A string with a date or a time of RFC 3339. */
const DATE = /^"\d{4}-\d\d-\d\d["T]/;

export interface FieldPath {
  /** The path as a filter writes it. */
  name: string;
  /** The names and list positions that lead to the field. */
  steps: string[];
}

type StoredType = JsonType | 'date' | 'mixed';

/** By the names of the fields. */
export type StoredTypes = Record<string, StoredType>;

/** Usually the first documents have all fields; the search goes on only for the others. */
export async function storedTypes(
  collection: string,
  fields: FieldPath[],
  call: { signal?: AbortSignal },
): Promise<StoredTypes> {
  const found = new Map<string, StoredType>();
  for (let first = 0; first < fields.length; first += FIELDS_PER_FILTER) {
    let unknown = fields.slice(first, first + FIELDS_PER_FILTER);
    while (unknown.length > 0) {
      const filterJson = JSON.stringify({ $or: unknown.map(({ name }) => ({ [name]: { $ne: null } })) });
      const { documents } = await client(Broker).find({ collection, filterJson, limit: SAMPLE_DOCUMENTS }, call);
      const sample = documents.map(({ json }) => members(json));
      for (const field of unknown) {
        const type = typeIn(sample, field);
        if (type) found.set(field.name, type);
      }
      const rest = unknown.filter(({ name }) => !found.has(name));
      unknown = rest.length < unknown.length ? rest : [];
    }
  }
  return Object.fromEntries(found);
}

function typeIn(documents: Map<string, string>[], { steps: [first = '', ...rest] }: FieldPath): StoredType | undefined {
  const valueIn = (document: Map<string, string>): string =>
    rest.reduce((json, step) => members(json).get(step) ?? 'null', document.get(first) ?? 'null');
  const values = documents.map(valueIn).filter((json) => json !== 'null');
  const [type, other] = new Set(values.map(typeOf));
  if (other) return 'mixed';
  return type && values.every((json) => DATE.test(json)) ? 'date' : type;
}
