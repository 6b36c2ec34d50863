// Form fields and table columns shared by the grant dialogs and tables.

import type { JSX } from 'preact';

import type { Column } from '../../components/Table';
import { time } from '../../format';
import { Permission } from '../../generated/meshstore/v1/broker_pb';
import type { HeldRule } from '../../generated/meshstore/v1/policy_pb';

const HOUR_MS = 3_600_000;
const LIFETIMES: [string, number][] = [
  ['until it is revoked', 0],
  ['1 hour', HOUR_MS],
  ['8 hours', 8 * HOUR_MS],
  ['1 day', 24 * HOUR_MS],
  ['7 days', 7 * 24 * HOUR_MS],
  ['30 days', 30 * 24 * HOUR_MS],
];

export const GRANTEE_PLACEHOLDER = 'person/ada, service/billing, service/* or *';

export function textOf(fields: FormData, name: string): string {
  return String(fields.get(name) ?? '').trim();
}

/** An empty field counts as 0. */
export function integerOf(fields: FormData, name: string): bigint {
  return BigInt(textOf(fields, name));
}

export function permissionName(permission: Permission): string {
  return Permission[permission]?.toLowerCase() ?? 'unknown';
}

/** The field `ttl`, in milliseconds. */
export function LifetimeField(): JSX.Element {
  return (
    <label>
      Lasts
      <select name="ttl">
        {LIFETIMES.map(([words, lifetimeMs]) => (
          <option key={words} value={lifetimeMs}>
            {words}
          </option>
        ))}
      </select>
    </label>
  );
}

/** The field `permission`, with `first` listed first and preselected. */
export function PermissionField({ first }: { first: Permission }): JSX.Element {
  const others = [Permission.READ, Permission.WRITE, Permission.ADMIN].filter((one) => one !== first);
  return (
    <label>
      Permission
      <select name="permission">
        {[first, ...others].map((permission) => (
          <option key={permission} value={permission}>
            {permissionName(permission)}
          </option>
        ))}
      </select>
    </label>
  );
}

export function ReasonField(): JSX.Element {
  return (
    <label>
      Reason
      <input name="reason" />
    </label>
  );
}

export const HELD_RULE_COLUMNS: Column<HeldRule>[] = [
  { title: 'Rule', cell: ({ rule }) => <code>{rule}</code>, sortBy: ({ rule }) => rule },
  { title: 'Through', cell: ({ through }) => through, sortBy: ({ through }) => through },
  { title: 'Granted to', cell: ({ to }) => to },
];

interface GrantDetails {
  reason: string;
  grantedBy: string;
  grantedAtMs: bigint;
  ttlMs: bigint;
}

export const GRANT_COLUMNS: Column<GrantDetails>[] = [
  { title: 'Reason', cell: ({ reason }) => reason },
  { title: 'By', cell: ({ grantedBy }) => grantedBy },
  { title: 'Since', cell: ({ grantedAtMs }) => <time>{time(grantedAtMs)}</time> },
  {
    title: 'Until',
    cell: ({ grantedAtMs, ttlMs }) =>
      ttlMs > 0n ? <time>{time(grantedAtMs + ttlMs)}</time> : <span class="quiet">no end</span>,
  },
];
