// Reads and writes JSON numbers so that integers of any size keep their digits.
//
// An integer beyond 2^53 is a `bigint`. A `number` of that size is written with an exponent, so that it stays a `number`.

/** Every integer beyond 2^53 matches, and little else. */
const LONG_INTEGER = /(?:^|[:,[\s-])\d{16}/;
const INTEGER = /^-?\d+$/;

/** Like `JSON.parse`, but an integer that a `number` cannot hold is a `bigint`. */
export function parseExact(json: string): unknown {
  if (!LONG_INTEGER.test(json)) return JSON.parse(json);
  return JSON.parse(json, (_, value, { source = '' }) =>
    typeof value === 'number' && !isPlainNumber(value) && INTEGER.test(source) ? BigInt(source) : value,
  );
}

/** Parses JSON, with the source text in place of each string and number. */
export function parseLiterals(json: string): unknown {
  return JSON.parse(json, (_, value, { source }) =>
    typeof value === 'string' || typeof value === 'number' ? source : value,
  );
}

/** Whether `JSON.stringify` writes a finite number in a form that is read back as a `number`. */
export function isPlainNumber(value: number): boolean {
  return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
}

export function numberJson(value: number | bigint): string {
  return typeof value === 'bigint' || isPlainNumber(value) ? String(value) : value.toExponential();
}
