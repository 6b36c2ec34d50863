// Recognises the marks of personal data (PII). The node says which contracts have some, but not in which fields; so this
// repeats the rules of src/domain/registry/odcs/personal.rs.

import { elements, isObject, member, text } from './document';

const MARK = new RegExp(
  '^(is|has|contains|holds)?(s?pii|phi|personal|(sensitive)?personal(data|information)|' +
    'personallyidentifiable(information)?|specialcategorydata|protectedhealthinformation)$',
);
/** Custom properties whose value is a classification. */
const CLASS = /^((data)?(classification|sensitivity)|privacy(class)?|datacategory|confidentiality)$/;
const NO = /^(|false|no|none|n|0|null)$/;

function normalize(word: string): string {
  return word.toLowerCase().replaceAll(/[^\p{L}\p{N}]/gu, '');
}

function isMark(word: string): boolean {
  return MARK.test(normalize(word));
}

function isSet(value: unknown): boolean {
  if (Array.isArray(value) || isObject(value)) return Object.keys(value).length > 0;
  return typeof value === 'string' ? !NO.test(normalize(value)) : Boolean(Number(value));
}

/** A tag is a word, or a name with a value: `classification:PII`, `pii=true`. */
function isMarkedTag(tag: unknown): boolean {
  if (typeof tag !== 'string') return false;
  const at = tag.search(/[:=]/);
  if (at < 0) return isMark(tag);
  return isMark(tag.slice(0, at)) ? isSet(tag.slice(at + 1)) : isMark(tag.slice(at + 1));
}

function containsMark(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(containsMark);
  if (isObject(value)) return Object.entries(value).some(([name, inner]) => isMark(name) && isSet(inner));
  return isMarkedTag(value);
}

/** Whether a contract, schema or field is itself marked. */
export function isPersonal(value: unknown): boolean {
  const isMarking = (property: unknown): boolean => {
    const name = text(property, 'property');
    const given = member(property, 'value');
    return (isMark(name) && isSet(given)) || (CLASS.test(normalize(name)) && containsMark(given));
  };
  const tags = [...elements(value, 'tags'), text(value, 'classification')];
  return tags.some(isMarkedTag) || elements(value, 'customProperties').some(isMarking);
}
