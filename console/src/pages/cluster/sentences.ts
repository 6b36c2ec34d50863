// Nodes report reasons as log message fragments; the console shows them as sentences.

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function toSentence(text: string): string {
  return `${capitalize(text)}.`;
}
