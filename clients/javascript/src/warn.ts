// Warnings are all that this package logs. They report problems for which no call fails, so no caller can be given an error.

export function warn(text: string, ...causes: unknown[]): void {
  // The text is not the format, since names may contain `%`.
  // oxlint-disable-next-line no-console
  console.warn('%s', `meshstore: ${text}`, ...causes);
}
