// Reads the document of a contract, in the layouts of v2.2 and v3 of the standard. Any member may be missing, or of any type.

import { LosslessNumber } from 'lossless-json';

/** Maps current member names to their v2.2 names. */
const LEGACY_NAMES = new Map([
  ['schema', ['dataset']],
  ['properties', ['columns']],
  ['name', ['table', 'column']],
  ['primaryKey', ['isPrimaryKey', 'isPrimary']],
  ['unique', ['isUnique']],
  ['team', ['stakeholders']],
]);

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof LosslessNumber);
}

export function member(value: unknown, name: string): unknown {
  if (!isObject(value)) return undefined;
  return [name, ...(LEGACY_NAMES.get(name) ?? [])].map((known) => value[known]).find((found) => found !== undefined);
}

export function text(value: unknown, name: string): string {
  const found = member(value, name);
  return typeof found === 'string' ? found : '';
}

export function elements(value: unknown, name: string): unknown[] {
  const found = member(value, name);
  return Array.isArray(found) ? found : [];
}

/** A value on one line, with all digits of its numbers. */
export function inline(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(inline).join(', ')}]`;
  if (!isObject(value)) return typeof value === 'string' ? JSON.stringify(value) : String(value);
  const members = Object.entries(value).map(([name, inner]) => `${name}: ${inline(inner)}`);
  return `{${members.join(', ')}}`;
}

export interface Field {
  /** As the registry writes it: `orders.lines[].price`, `orders.labels{value}`. */
  fieldPath: string;
  value: unknown;
}

/** The fields that are directly in a schema or field. */
function childFields({ fieldPath, value }: Field): Field[] {
  const named = elements(value, 'properties').map((field) => ({
    fieldPath: `${fieldPath}.${text(field, 'name')}`,
    value: field,
  }));
  const inMap = ['key', 'value'].map((part) => ({
    fieldPath: `${fieldPath}{${part}}`,
    value: member(member(value, 'map'), part),
  }));
  return [...named, { fieldPath: `${fieldPath}[]`, value: member(value, 'items') }, ...inMap].filter((field) =>
    isObject(field.value),
  );
}

/** All fields of a schema, the nested ones too. */
export function fieldsOf(schema: Field): Field[] {
  return childFields(schema).flatMap((field) => [field, ...fieldsOf(field)]);
}

export function schemasOf(document: unknown): Field[] {
  return elements(document, 'schema').map((value) => ({ fieldPath: text(value, 'name'), value }));
}

/** The path of a field without the name of its schema. */
export function nameIn(schema: Field, field: Field): string {
  return field.fieldPath.slice(schema.fieldPath.length).replace(/^\./, '');
}

/** The members of the team who have not left it. */
export function teamOf(document: unknown): string[] {
  const members = [...elements(document, 'team'), ...elements(member(document, 'team'), 'members')];
  return [...new Set(members.filter((one) => !text(one, 'dateOut')).map((one) => text(one, 'username')))];
}

/** The roles to which the contract or one of its servers gives access. */
export function rolesOf(document: unknown): string[] {
  const roles = [document, ...elements(document, 'servers')].flatMap((holder) => elements(holder, 'roles'));
  return [...new Set(roles.map((role) => text(role, 'role') + (text(role, 'access') && ` (${text(role, 'access')})`)))];
}
