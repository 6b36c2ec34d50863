// How the registry names a contract and its status, wherever it shows one.

import type { JSX } from 'preact';

import { Badge, type Tone } from '../../components/Notice';
import { hrefOf } from '../../shell/route';

export const STATUSES = ['proposed', 'draft', 'pending_review', 'active', 'deprecated', 'retired'];

const TONES = new Map<string, Tone>([
  ['active', 'good'],
  ['approved', 'good'],
  ['pending', 'warning'],
  ['pending_review', 'warning'],
  ['deprecated', 'warning'],
  ['rejected', 'bad'],
]);

/** Replaces underscores with spaces: `pending_review` becomes `pending review`. */
export function spaced(name: string): string {
  return name.replaceAll('_', ' ');
}

export function Status({ status }: { status: string }): JSX.Element {
  return <Badge tone={TONES.get(status)}>{spaced(status)}</Badge>;
}

export function ContractLink({ id, name }: { id: string; name?: string }): JSX.Element {
  return <a href={hrefOf(['registry', 'contracts', id])}>{name?.trim() || id}</a>;
}
