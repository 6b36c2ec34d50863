// All migrations of one service, the newest first.

import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { Loaded } from '../../components/Loaded';
import { Empty } from '../../components/Notice';
import { pluralize, shellQuote } from '../../format';
import { MigrationState } from '../../generated/meshstore/v1/migrations_pb';
import { useRead } from '../../shell/read';
import { Card } from './Card';
import { IDLE_EVERY_MS, RUNNING_EVERY_MS, isUnderWay, lastApplied, migrationsOf } from './state';

const CARDS = 20;

export function Service({ service }: { service: string }): JSX.Element {
  const [everyMs, setEveryMs] = useState(IDLE_EVERY_MS);
  const [shown, setShown] = useState(CARDS);
  const read = useRead((call) => migrationsOf(service, call), [service], { everyMs });
  const isRunning = read.value?.some(({ state }) => state === MigrationState.RUNNING);
  useEffect(() => setEveryMs(isRunning ? RUNNING_EVERY_MS : IDLE_EVERY_MS), [isRunning]);
  return (
    <Loaded read={read}>
      {(all) => {
        if (all.length === 0) {
          const command = `meshstore data generate NAME --service ${shellQuote(service)}`;
          return <Empty command={command}>{service} has no migrations.</Empty>;
        }
        const last = lastApplied(all);
        const isBusy = all.some(isUnderWay);
        return (
          <>
            <h2>{last ? `${service} is at version ${last.version}` : `No migration of ${service} is in effect`}</h2>
            {all
              .slice(-shown)
              .toReversed()
              .map((one) => (
                <Card
                  key={String(one.version)}
                  service={service}
                  migration={one}
                  isLast={!isBusy && one === last}
                  onChange={read.reload}
                />
              ))}
            {all.length > shown && (
              <div class="row">
                <button onClick={() => setShown(shown + CARDS)}>Show older</button>
                <span class="quiet">{pluralize(all.length - shown, 'older migration')}</span>
              </div>
            )}
          </>
        );
      }}
    </Loaded>
  );
}
