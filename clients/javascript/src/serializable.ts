// Makes results work with `JSON.stringify`, which otherwise throws on a `bigint` and writes a `Map` as `{}`.

const TO_JSON: PropertyDescriptor = { value: toJSON, configurable: true, writable: true };

/**
 * Gives an object or a `Map` a `toJSON` for its own members. It is not enumerable, so that the result still compares, prints
 * and clones as plain data.
 */
export function serializable<const T extends object>(result: T): T {
  return Object.defineProperty(result, 'toJSON', TO_JSON);
}

/** Whether a member is a `bigint`, or an array of them. */
export function holdsBigint(member: unknown): boolean {
  return typeof (Array.isArray(member) ? member[0] : member) === 'bigint';
}

function toJSON(this: object): object {
  const members: [string, unknown][] = this instanceof Map ? [...this] : Object.entries(this);
  return Object.fromEntries(members.map(([name, value]) => [name, withoutBigint(value)]));
}

/** A `bigint` becomes a string, as in the HTTP API. */
function withoutBigint(member: unknown): unknown {
  if (!holdsBigint(member)) return member;
  return Array.isArray(member) ? member.map(String) : String(member);
}
