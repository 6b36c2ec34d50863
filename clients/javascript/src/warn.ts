// Logs a warning, the only kind of log output of this package. It is for problems that fail no call, and so cannot be
// reported as an error.

export function warn(text: string, ...causes: unknown[]): void {
  // The text is not the format, since names may contain `%`.
  // oxlint-disable-next-line no-console
  console.warn('%s', `meshstore: ${text}`, ...causes);
}
