// The warnings of a run. They are all that this package logs: a run outlives its errors, so no caller can be given them.

export function warn(mailbox: string, text: string, ...causes: unknown[]): void {
  // The text is not the format, since names may contain `%`.
  // oxlint-disable-next-line no-console
  console.warn('%s', `meshstore: mailbox ${mailbox}: ${text}`, ...causes);
}
