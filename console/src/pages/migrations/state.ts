// Reads the migrations of a service, and puts their states into words.

import type { Tone } from '../../components/Notice';
import { MigrationState, Migrations, type Migration } from '../../generated/meshstore/v1/migrations_pb';
import { allPages, client } from '../../shell/api';

/** Migrations cannot be watched, and every read is audited. So only running migrations are polled frequently. */
export const RUNNING_EVERY_MS = 1_000;
export const IDLE_EVERY_MS = 5_000;

/** The failure reason that the node reports after `cancel`. */
const CANCELLED = 'it was cancelled';

/** The migrations of a service in version order, starting after the version `behind`. */
export function migrationsOf(service: string, call: { signal: AbortSignal }, behind = 0n): Promise<Migration[]> {
  return allPages(async (cursor) => {
    const { migrations, more } = await client(Migrations).listMigrations(
      { service, behind: BigInt(cursor || behind) },
      call,
    );
    return { items: migrations, nextCursor: more ? String(migrations.at(-1)?.version ?? '') : '' };
  });
}

export function isUnderWay({ state }: Migration): boolean {
  return state === MigrationState.RUNNING || state === MigrationState.PAUSED;
}

export function lastApplied(migrations: Migration[]): Migration | undefined {
  // A migration that is being undone stays in effect until the undo finishes.
  return migrations.findLast((one) => one.state === MigrationState.APPLIED || (isUnderWay(one) && one.back));
}

export function stateOf({ state, back, failed }: Migration): { words: string; tone: Tone } {
  if (state === MigrationState.RUNNING) return { words: back ? 'being undone' : 'under way', tone: 'plain' };
  if (state === MigrationState.PAUSED) return { words: back ? 'undoing is paused' : 'paused', tone: 'warning' };
  if (state === MigrationState.APPLIED) return { words: 'applied', tone: 'good' };
  if (failed === CANCELLED) return { words: 'cancelled', tone: 'plain' };
  return failed ? { words: 'failed', tone: 'bad' } : { words: 'undone', tone: 'plain' };
}

/** Why the last attempt failed, unless the state says so already. */
export function failureOf({ failed, back }: Migration): string {
  return failed === CANCELLED && !back ? '' : failed;
}
